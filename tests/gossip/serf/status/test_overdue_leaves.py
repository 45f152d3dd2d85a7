"""Rule 29 in a pool: only the member's own answer undoes a force-leave."""

import pytest

from gossip.events import MemberStatus
from gossip.serf import upkeep
from gossip.swim.exchange import PingExchange
from gossip.wire.messages import Suspect
from gossip.wire.serf import LeaveIntent
from simulations.world.network import SlowLink
from simulations.world.world import World
from tests.support.rigs import NodeRig

pytestmark = pytest.mark.slow

ALIVE, LEAVING, LEFT = MemberStatus.ALIVE, MemberStatus.LEAVING, MemberStatus.LEFT
NO_PROBES = {"probe_interval": 3600.0, "push_pull_interval": 0.0}


def pool(size, **settings):
    world = World(1, coordinates=False, **settings)
    hosts = [world.add(f"n{number}") for number in range(size)]
    for host in hosts[1:]:
        world.join(host, hosts[0])
    world.run_until(lambda: all(len(host.statuses()) == size for host in hosts), 60)
    world.run(3)
    return world, hosts


def miss_force_leave(world, observer, member):
    """Only the observer gets the intent, so the member cannot refute it."""
    world.network.partition("short", [[observer.name]])
    world.force_leave(observer, member.name)
    observer.node.membership.dissemination.intents.prune(0, world.now)
    world.run(0.05)
    world.network.mend("short")
    world.run(55)
    assert observer.statuses()[member.name] is LEAVING


@pytest.mark.parametrize("prune", [False, True])
def test_no_force_leave_is_undone_after_37_of_40_have_lost_power(prune):
    world, hosts = pool(40)
    survivors, dead = hosts[:3], hosts[3:]
    for host in dead:
        world.kill(host, machine=True)
    for host in dead:
        world.force_leave(survivors[0], host.name, prune=prune)

    def listed(observer):
        return {observer.statuses().get(host.name) for host in dead}

    for _ in range(120):
        world.run(5)
        assert listed(survivors[0]) <= {LEAVING, LEFT, None}
    for survivor in survivors:
        assert listed(survivor) <= {LEFT, None}


@pytest.mark.parametrize("successor", [False, True], ids=["silence", "another at its address"])
def test_a_dead_member_stays_leaving_until_its_verdict(successor):
    world, (observer, member) = pool(2, **NO_PROBES)
    world.kill(member, machine=True)
    world.force_leave(observer, member.name)
    world.run(30)
    if successor:
        world.add("successor", ip=member.address[0])

    world.run(120)

    assert observer.statuses()[member.name] is LEAVING


@pytest.mark.parametrize("tcp_ping", [True, False])
@pytest.mark.parametrize("delay", [0.0, 0.6])
def test_a_running_member_is_alive_again_before_its_turn_to_be_probed(tcp_ping, delay):
    world, (observer, member) = pool(2, tcp_ping=tcp_ping, **NO_PROBES)
    miss_force_leave(world, observer, member)
    world.network.slow_links.append(SlowLink(frozenset({member.name}), delay))

    world.run(25)

    assert observer.statuses()[member.name] is ALIVE


@pytest.mark.parametrize("path", ["direct", "late", "relayed", "tcp"])
def test_any_successful_probe_makes_a_running_member_alive_again(path):
    world, (observer, member, _) = pool(3, reap_interval=3600.0, push_pull_interval=0.0)
    miss_force_leave(world, observer, member)
    if path == "late":
        world.network.slow_links.append(SlowLink(frozenset({member.name}), 0.3))
    elif path == "relayed":
        world.network.cut("pair", lambda *ends: set(ends) == {observer, member})
    elif path == "tcp":
        world.network.cut("udp", lambda *ends: member in ends, udp_only=True)

    world.run(15)

    assert observer.statuses()[member.name] is ALIVE


def overdue(count, **settings):
    rig = NodeRig(**NO_PROBES, **settings)
    names = [f"n{number}" for number in range(count)]
    rig.learn(*names)
    rig.hear_serf(*(LeaveIntent(5, name) for name in names))
    rig.advance(59.5)
    assert pings(rig) == []
    return rig


def pings(rig):
    return [dial for dial in rig.node.take_dials() if isinstance(dial, PingExchange)]


def test_the_pings_under_way_are_bounded_and_every_member_gets_its_turn(monkeypatch):
    monkeypatch.setattr(upkeep, "MAX_LEAVER_PINGS", 4, raising=False)
    rig, pinged = overdue(6, reap_interval=1.0), set()

    for _ in range(10):
        rig.advance(3)
        under_way = pings(rig)
        assert len(under_way) == len({ping.address for ping in under_way}) == 4
        for ping in under_way:
            pinged.add(ping.address)
            ping.fail("no route", rig.now)

    assert len(pinged) == 6


def test_a_suspect_is_not_pinged():
    rig = overdue(1)
    rig.hear(Suspect(1, "n0", "other"))

    rig.advance(20)

    assert pings(rig) == []


def test_a_node_that_has_left_pings_nobody():
    rig = overdue(1)
    rig.node.leave(rig.now)

    rig.advance(60)

    assert pings(rig) == []
