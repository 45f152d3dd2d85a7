"""The paths of probes are sampled only while a member is on a detour."""

from unittest import mock

import pytest

from agent.pools import history
from gossip.aio import Cluster
from gossip.swim.evidence import Path
from tests.support.agents import eventually
from tests.support.invented import invented


@pytest.mark.parametrize("detour", [Path.RELAYED, Path.TCP])
async def test_sampling_begins_with_a_detour_and_ends_with_it(monkeypatch, detour):
    paths = mock.Mock(return_value={"a": Path.DIRECT})
    monkeypatch.setattr(Cluster, "paths", paths)
    monkeypatch.setattr(history, "SAMPLE_INTERVAL", 0.001)
    async with invented() as (agent, others):
        cluster = agent.agent.cluster
        await agent.get("/v1/agent/members")
        assert not paths.called

        paths.return_value = {"a": detour}
        others.node.membership.meter.count(f"probe_{detour}")
        await cluster.fire("causes-a-turn")
        await eventually(lambda: paths.call_count > 3)

        paths.return_value = {"a": Path.DIRECT}
        await eventually(lambda: cluster.internals.detours.waiting)
