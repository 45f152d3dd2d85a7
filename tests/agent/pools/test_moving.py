"""Agents that return at another port, and agents behind a port mapping."""

import pytest

from gossip.errors import JoinError
from simulations.__main__ import main
from tests.support.agents import HASTY, eventually, running
from tests.support.driver import address
from tests.support.forwarding import server

pytestmark = pytest.mark.slow


@pytest.mark.virtual_time
async def test_a_copy_is_refused_and_explained_and_takes_over_when_the_holder_is_gone(
    tmp_path, capsys
):
    async with (
        server("one", "dc1", bootstrap=True, pool=HASTY) as one,
        running("web") as old,
        running("web") as new,
    ):
        seed, claimed = address(one.agent.cluster), address(new.agent.cluster)
        await old.agent.join(seed)
        await new.put("/v1/agent/service/register", b'{"Name": "shop"}')

        with pytest.raises(JoinError, match="the name 'web' is in use"):
            await new.agent.join(seed)
        explained = (await one.get("/v1/agent/members/web/explain")).json
        assert f"A process at {claimed} claims this name" in explained["Notes"][0]
        assert claimed in explained["Next"]

        await old.agent.stop()

        async def is_passing() -> bool:
            return bool((await one.get("/v1/health/service/shop?passing")).json)

        await eventually(is_passing)
        assert one.agent.cluster.member("web").port == new.agent.cluster.local_address[1]
        for agent in (one.agent, new.agent):
            (tmp_path / "record").write_bytes(await agent.cluster.record(anonymous=True))
            assert main(["replay", str(tmp_path / "record")]) == 0
            assert "Exact" in capsys.readouterr().out


async def test_a_server_advertises_its_mapped_ports():
    mapped = {"advertise_port": 18301, "advertise_port_wan": 18302, "advertise_port_server": 18300}
    async with server("one", "dc1", bootstrap=True, **mapped) as one:
        (lan,) = (await one.get("/v1/agent/members")).json
        (wan,) = (await one.get("/v1/agent/members?wan=1")).json

    assert (lan["Port"], lan["Tags"]["wan_join_port"], wan["Port"]) == (18301, "18302", 18302)
    assert lan["Tags"]["port"] == wan["Tags"]["port"] == "18300"
