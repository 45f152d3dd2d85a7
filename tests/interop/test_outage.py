"""Most of a mixed pool falls silent. The survivors are ours, and genuine Serf or Consul."""

import pytest

from gossip import MemberStatus
from gossip.consul_events import EVENT_PREFIX, FiredEvent, encode_event
from simulations.local.wait import eventually
from tests.support.peers import collect_events, elected, user_events

pytestmark = pytest.mark.interop

SILENT = 16


@pytest.mark.timeout(400)
@pytest.mark.parametrize("software", ["serf", "consul"])
async def test_all_survivors_get_an_event_once_and_only_ours_are_called(
    software, start_ours, start_serf, start_consul
):
    if software == "serf":
        peer = await start_serf("go")
        await collect_events(peer, "user")
    else:
        peer = await start_consul("go")
        await elected(peer)
    tags = {"role": "node", "dc": "dc1"}
    ours = [await start_ours(f"ours-{number}", tags=tags) for number in range(4)]
    silent = [await start_serf(f"silent-{number}", tags=tags) for number in range(SILENT)]
    for member in ours:
        await member.join([one.gossip for one in (peer, *silent)])
    size = len(ours) + SILENT + 1
    await eventually(lambda: all(one.count(MemberStatus.ALIVE) == size for one in ours), within=60)
    received = []
    for member in ours:
        member.on_event("failover", lambda _, it=member: received.append(it.config.name))
    event = FiredEvent("9b1a7c3e-0000-4000-8000-000000000001", "failover", b"v2")

    async def at_the_peer():
        if software == "serf":
            return user_events(peer)
        return (await peer.events("failover"))[0]

    for member in silent:
        member.process.pause()
    await ours[0].fire(f"{EVENT_PREFIX}failover", encode_event(event))

    await eventually(lambda: len(received) == len(ours), within=60)
    assert len(await eventually(at_the_peer, within=300)) == 1
    assert sorted(received) == [member.config.name for member in ours]
    await eventually(lambda: sum(one.node.stats["survivor_calls"] for one in ours), within=60)
    assert "unknown type" not in peer.process.log.read_text()
    for member in silent:
        member.process.resume()
