"""``serf join`` at an agent that has neither a gossip key nor an address."""

import pytest

from agent.config.exposure import parse_for_start
from agent.config.parse import SECRET_FLAGS
from agent.secrets.in_flags import SecretFlags
from simulations.peers import RpcError


async def test_the_join_is_refused_with_advice(one, start_agent, tmp_path, monkeypatch):
    two = await start_agent("two")
    lone = parse_for_start([f"-data-dir={tmp_path}/lone"], SecretFlags(SECRET_FLAGS))
    monkeypatch.setattr(one.agent, "config", lone)

    async with one.client() as client:
        with pytest.raises(RpcError, match=r"loopback only.*-encrypt-file"):
            await client.join([two.gossip])

    assert len(two.agent.cluster.members()) == 1
