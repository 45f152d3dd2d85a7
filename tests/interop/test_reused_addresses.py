"""Remembered addresses beside genuine Serf: as the member that returns, and as a stranger."""

import pytest

from gossip import Cluster, Config, JoinError, MemberStatus
from gossip.wire.address import join_host_port
from simulations.local.wait import eventually
from tests.support.peers import collect_events, user_events

pytestmark = pytest.mark.interop

FAST = {"probe_interval": 0.2, "probe_timeout": 0.1, "reconnect_interval": 0.3}


async def test_a_failed_serf_is_joined_again_and_a_stranger_at_its_address_is_not(
    start_serf, start_ours, ports
):
    port = ports.take()
    ours, old = await start_ours("ours", **FAST), await start_serf("old", port=port)
    await ours.join([join_host_port(*old.gossip)])
    await old.close()
    await eventually(
        lambda: ours.member("old").status is MemberStatus.FAILED, within=20, what="the failure"
    )

    stranger = await start_serf("stranger", port=port)
    await collect_events(stranger, "user")
    await ours.fire("deploy", b"")
    await ours.set_tags({"v": "2"})
    await eventually(
        lambda: ours.node.stats["addresses_not_confirmed"] >= 5,
        within=20,
        what="five refused reconnects",
    )

    assert set(await stranger.members()) == {"stranger"}
    assert user_events(stranger) == []
    await stranger.close()
    await start_serf("old", port=port)
    await eventually(
        lambda: ours.member("old").status is MemberStatus.ALIVE, within=20, what="the return"
    )


async def test_a_snapshot_leads_only_to_the_serf_that_it_names(start_serf, ports, tmp_path):
    peer, stranger = await start_serf("peer"), await start_serf("stranger")
    path = tmp_path / "snapshot"
    path.write_text(
        f"alive: gone {join_host_port(*stranger.gossip)}\n"
        f"alive: peer {join_host_port(*peer.gossip)}\n"
    )
    config = Config.lan("ours", bind="127.0.0.1", port=ports.take())

    async with Cluster(config, snapshot=path) as ours:
        await eventually(lambda: ours.member("peer"), within=20, what="the rejoin")
        await eventually(
            lambda: ours.node.stats["addresses_not_confirmed"],
            within=20,
            what="the refused address",
        )
        with pytest.raises(JoinError):
            await ours.joiner.join_members({"gone": join_host_port(*stranger.gossip)})

        assert set(await stranger.members()) == {"stranger"}
        assert await ours.joiner.join_members({"stranger": join_host_port(*stranger.gossip)}) == 1
