"""Silences that must pass: those within `silence_grace`, and two short troubles in a row."""

import statistics

import pytest

from gossip.events import MemberFailed, MemberStatus, OldFailure
from gossip.serf.status.awaited import RETURN_TIMEOUT
from simulations.bench.silence import time_to_announce
from simulations.world.disk import Disk
from simulations.world.shared import SharedWorld
from simulations.world.switches import Component, without
from simulations.world.world import World

pytestmark = pytest.mark.slow


def announced(world):
    """Return the names of the members that anybody has announced or listed as failed."""
    kinds = (MemberFailed, OldFailure)
    hosts = world.hosts.values()
    return {event.member.name for host in hosts for kind in kinds for event in host.told(kind)}


def pool(names, seed=1, **settings):
    world = World(seed, **settings)
    hosts = [world.add(name, disk=Disk()) for name in names]
    for host in hosts[1:]:
        world.join(host, hosts[0])
    world.run(5)
    return world, hosts


def settle(world):
    """Run until every suspicion is refuted or has run out."""
    world.run(2)
    world.run_until(
        lambda: not any(len(h.node.membership.suspicions) for h in world.running()), 200
    )


def cut_off(world, host, seconds):
    world.network.partition("cut", [{host.name}])
    world.at(world.now + seconds, world.network.mend)


@pytest.mark.parametrize("size", [3, 2, 5, 32])
@pytest.mark.parametrize("silence", [cut_off, World.pause])
def test_a_silence_within_the_grace_is_not_announced(size, silence):
    world, hosts = pool([f"n{number}" for number in range(size)], silence_grace=30.0)

    silence(world, hosts[-1], 29.9)
    world.run(29.9)
    settle(world)

    assert sum(host.node.stats["suspected"] for host in hosts) > 0
    assert announced(world) == set()


@pytest.mark.parametrize(("grace", "suspicion"), [(0.0, 4.0), (2.0, 2.0), (12.0, 12.0)])
def test_a_power_loss_is_announced_after_the_grace(grace, suspicion):
    world, hosts = pool("abc", silence_grace=grace)

    world.kill(hosts[-1], machine=True)
    world.run_until(lambda: any(host.node.stats["suspected"] for host in hosts), 10, every=0.01)
    took = world.run_until(lambda: announced(world), 30, every=0.01)

    assert took == pytest.approx(suspicion, abs=0.03)


def test_all_of_30_announce_a_death_within_2_5_s_of_the_grace_in_the_median():
    times = [time_to_announce("grace", 30, seed) for seed in range(1, 8)]

    assert min(times) > 3
    assert statistics.median(times) <= 3 + 2.5


def test_a_closed_port_still_follows_the_restart_grace():
    world, hosts = pool("abcde", silence_grace=120.0)

    world.kill(hosts[-1])

    assert world.run_until(lambda: announced(world), 130) < 6


@pytest.mark.parametrize("restart_at", [20.0, 0.0, 3.0])
@pytest.mark.parametrize("names", ["abc", "ab", "abcde"])
def test_a_member_that_restarts_meanwhile_announces_no_silence_within_the_grace(names, restart_at):
    world, hosts = pool(names, silence_grace=120.0)

    cut_off(world, hosts[-1], 119.9)
    world.run(restart_at)
    restarted = world.restart(hosts[0], with_memory=True)
    world.run(180)

    assert announced(world) == set()
    assert restarted.statuses() == dict.fromkeys(names, MemberStatus.ALIVE)


@pytest.mark.parametrize("grace", [0.0, 3.0, 120.0])
def test_a_member_that_stays_off_after_a_power_cut_is_listed_after_the_wait(grace):
    world, hosts = pool("ab", silence_grace=grace)
    for host in hosts:
        world.kill(host, machine=True)

    restarted = world.restart(hosts[0], with_memory=True)
    started_at = world.now
    took = world.run_until(lambda: announced(world), 200, every=0.1)

    assert took == pytest.approx(RETURN_TIMEOUT + grace, abs=0.2)
    assert restarted.node.members.get("b").gone_at == pytest.approx(started_at, abs=1)


def pause_after_the_accusers_cut(seed):
    """Cut one of ten off for 2.5 s. Two seconds later, pause a member that it accused for 3 s."""
    world = SharedWorld(10, seed)
    world.run(2 + seed % 100 / 7)
    hosts = list(world.hosts.values())
    cut_off(world, hosts[0], 2.5)
    world.run(2.5)
    accused = next(host for host in hosts if host.name in hosts[0].node.membership.suspicions)
    world.run(2)
    world.pause(accused, 3)
    world.run(3)
    settle(world)
    return announced(world)


@pytest.mark.parametrize("seed", range(1, 13))
def test_two_short_troubles_do_not_add_up(seed):
    assert pause_after_the_accusers_cut(seed) == set()


def test_they_add_up_without_the_repeated_accusation():
    with without({Component.REPEATED_ACCUSATION}):
        assert any(pause_after_the_accusers_cut(seed) for seed in range(1, 13))
