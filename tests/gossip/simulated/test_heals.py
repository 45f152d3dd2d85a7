"""At a heal, a state's members are listed before its events run, and none that runs is reaped."""

import pytest

from gossip import Config
from gossip.events import MemberJoined, MemberReaped, MemberStatus, UserEvent
from simulations.world.disk import Disk
from simulations.world.network import SlowLink
from simulations.world.world import World

pytestmark = pytest.mark.slow


def parted(seed=1, *, serf="", seconds=90, **options):
    """Return a pool in which a has long been cut off from b, c and d. Only a join heals that."""
    world = World(seed, reconnect_interval=3000, **options)
    hosts = [world.add(name, plain=name in serf, disk=Disk()) for name in "abcd"]
    for host in hosts[1:]:
        world.join(host, hosts[0])
        world.run(0.02)
    world.run(5)
    world.network.partition("cut", [["a"]])
    world.run(seconds)
    assert list(hosts[0].statuses().values()).count(MemberStatus.FAILED) == 3
    return world, hosts


def heal(world, host, other):
    host.events.clear()
    world.network.mend()
    world.join(host, other, ignore_old=False)


def story(host):
    """Return the names of the members that joined and of the events, in their order."""
    told = host.told(MemberJoined | UserEvent)
    return [one.name if isinstance(one, UserEvent) else one.member.name for one in told]


@pytest.mark.parametrize("serf", ["", "b", "bcd"])
def test_an_event_follows_the_members_of_its_state(serf):
    world, (a, b, c, _) = parted(serf=serf)
    world.fire(c, "deploy")
    world.run(5)

    heal(world, a, b)
    world.run(2)

    assert (sorted(story(a)[:3]), story(a)[3:]) == (["b", "c", "d"], ["deploy"])


@pytest.mark.parametrize("seed", range(5))
def test_an_event_follows_its_sender_on_a_lossy_wan(seed):
    world, (a, b, c, _) = parted(seed, profile=Config.wan, seconds=500)
    world.fire(c, "deploy")
    world.run(20)
    world.network.weather.loss = 0.2
    world.network.slow_links.append(SlowLink(frozenset("a"), 0.1))

    heal(world, a, b)
    world.run(20)

    assert story(a).count("deploy") == 1
    assert story(a).index("c") < story(a).index("deploy")


def test_the_event_of_a_dead_sender_arrives_within_a_second_and_revives_nobody():
    world, (a, b, c, _) = parted()
    world.fire(c, "deploy")
    world.run(5)
    world.kill(c)

    heal(world, a, b)
    world.run(0.6)

    assert "deploy" in story(a)
    world.run(30)
    assert "c" not in story(a)
    assert a.statuses()["c"] is MemberStatus.FAILED


@pytest.mark.parametrize("is_d_dead", [False, True])
def test_a_sender_that_fires_during_the_heal_keeps_its_order(is_d_dead):
    world, (a, b, c, d) = parted()
    names = [f"v{number}" for number in range(20)]
    for name in names[:5]:
        world.fire(c, name)
    world.run(5)
    if is_d_dead:
        world.kill(d)

    heal(world, a, b)
    for name in names[5:]:
        world.fire(c, name)
        world.run(0.05)
    world.run(10)

    assert [event.name for event in a.told(UserEvent)] == names


@pytest.mark.parametrize("pause", [0, 2], ids=["a prompt ack", "an ack after the wait"])
def test_a_member_that_restarted_behind_the_cut_is_not_reaped(pause):
    world, (a, b, c, d) = parted()
    world.leave(c)
    world.run(10)
    c = world.restart(c)
    world.join(c, b)
    world.run(40)
    world.kill(d)
    if pause:
        world.pause(c, pause)

    heal(world, a, b)
    world.run(10)

    assert a.told(MemberReaped) == []
    assert a.statuses()["c"] is MemberStatus.ALIVE


def test_the_leave_of_a_member_that_fails_its_check_is_learned_later():
    world, (a, b, c, d) = parted()
    world.network.partition("asleep", [["d"]])
    world.pause(d, 90)
    world.leave(c)
    world.run(90)

    heal(world, a, d)
    world.run(0.1)
    world.join(a, b, ignore_old=False)
    world.run(75)

    assert "c" not in story(a)
    assert a.statuses().get("c") is not MemberStatus.FAILED
