"""A force-leave of a silent member, in a pool with a long `silence_grace`."""

import pytest

from gossip.events import MemberStatus
from tests.gossip.simulated.test_silence import announced, pool

pytestmark = pytest.mark.slow

GRACE = 120.0


def statuses(hosts, name):
    return {host.statuses().get(name) for host in hosts}


def counts_as_away(hosts, name):
    """Return the members that hold a departure, as after the member's own leave."""
    return [host.name for host in hosts if host.node.failures.table.get(name).departed]


@pytest.mark.parametrize("prune", [False, True])
@pytest.mark.parametrize("silent_for", [15, 0])
@pytest.mark.parametrize("size", [3, 2, 12])
def test_a_silent_member_is_removed_without_its_grace(size, silent_for, prune):
    world, (*others, silent) = pool([f"n{number}" for number in range(size)], silence_grace=GRACE)
    world.kill(silent, machine=True)
    world.run(silent_for)

    world.force_leave(others[0], silent.name, prune=prune)
    world.run(15)

    assert statuses(others, silent.name) == {None if prune else MemberStatus.LEFT}
    assert counts_as_away(others, silent.name) == []
    assert announced(world) == set()


def test_a_member_that_has_long_been_silent_is_removed_within_two_seconds():
    world, (*others, silent) = pool("abc", silence_grace=GRACE)
    world.kill(silent, machine=True)
    world.run(15)

    world.force_leave(others[0], "c")
    world.run(2)

    assert statuses(others, "c") == {MemberStatus.LEFT}


def test_the_timings_of_a_wan_pool_apply():
    wan = {"probe_interval": 5, "probe_timeout": 3, "suspicion_mult": 6, "gossip_interval": 0.5}
    world, (*others, silent) = pool("abc", silence_grace=600.0, **wan)
    world.kill(silent, machine=True)

    world.force_leave(others[0], "c", prune=True)

    assert world.run_until(lambda: statuses(others, "c") == {None}, 90) > 30


def test_a_member_that_believes_the_verdict_late_counts_it_as_removed_too():
    world, (*others, silent) = pool("abcd", silence_grace=GRACE)
    world.kill(silent, machine=True)
    world.run(15)
    others[-1].node.membership.transitions.verdicts.distrust(world.now)  # it checks for 0.75 s

    world.force_leave(others[0], "d")
    world.run(10)

    assert statuses(others, "d") == {MemberStatus.LEFT}
    assert counts_as_away(others, "d") == []


def test_repeated_requests_add_no_timers_and_keep_a_prune():
    world, (forcing, silent) = pool("ab", silence_grace=GRACE)
    world.kill(silent, machine=True)
    world.force_leave(forcing, "b", prune=True)
    timers = len(forcing.node.membership.timers)

    for _ in range(20):
        world.force_leave(forcing, "b")

    assert len(forcing.node.membership.timers) <= timers + 1
    world.run_until(lambda: "b" not in forcing.statuses(), 15)
    world.run(10)
    clock = forcing.node.member_clock.time
    world.run(60)
    assert forcing.node.member_clock.time == clock


@pytest.mark.parametrize("is_cut_off", [False, True])
def test_a_running_member_refutes_and_keeps_its_grace(is_cut_off):
    world, (*others, running) = pool("abc", silence_grace=GRACE)
    if is_cut_off:  # it misses the request, and refutes only the suspicion
        world.network.partition("cut", [{"c"}])
        world.run_until(lambda: "c" in others[0].node.membership.suspicions, 10, every=0.05)
        world.at(world.now + 1.5, world.network.mend)

    world.force_leave(others[0], "c", prune=True)
    world.run(5)
    world.pause(running, 30)
    world.run(29)

    assert statuses(others, "c") <= {MemberStatus.ALIVE, MemberStatus.LEAVING}
    world.run_until(lambda: statuses(others, "c") == {MemberStatus.ALIVE}, 120)
    assert announced(world) == set()


def test_a_member_that_returns_after_its_removal_is_not_forced_out_again():
    world, (*others, silent) = pool("abc", silence_grace=GRACE)
    world.kill(silent, machine=True)
    world.run(15)
    world.force_leave(others[0], "c")
    world.run(2)

    returned = world.restart(silent, with_memory=True)
    world.run_until(lambda: statuses(others, "c") == {MemberStatus.ALIVE}, 2)
    refuted = returned.node.stats["leave_intents_refuted"]
    world.run(20)

    assert returned.node.stats["leave_intents_refuted"] == refuted


@pytest.mark.parametrize("grace", [0.0, 3.0])
def test_without_a_long_grace_the_request_is_sent_once(grace):
    world, (forcing, _, silent) = pool("abc", silence_grace=grace)
    world.kill(silent, machine=True)

    world.force_leave(forcing, "c")
    ltime = forcing.node.members.get("c").status_ltime
    world.run(15)

    member = forcing.node.members.get("c")
    assert (member.status, member.status_ltime) == (MemberStatus.LEFT, ltime)
