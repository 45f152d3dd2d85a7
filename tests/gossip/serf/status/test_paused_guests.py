"""Rule 31 in a pool: a pause that stops all clocks, and a partition that looks like one."""

import pytest

from gossip.events import MemberStatus
from simulations.world.disk import Disk
from simulations.world.world import World

pytestmark = pytest.mark.slow


ALIVE, LEFT, FAILED = MemberStatus.ALIVE, MemberStatus.LEFT, MemberStatus.FAILED
SEEDS = range(1, 7)


def pool(seed, *names, **settings):
    world = World(seed, coordinates=False, **settings)
    hosts = [world.add(name, disk=Disk()) for name in names]
    for host in hosts[1:]:
        world.join(host, hosts[0])
        world.run(0.1)
    world.run(10)
    return world, hosts


def freeze(world, guest, meanwhile, seconds=60):
    """Stop a machine and its clocks for longer than it has run. Its packets are lost."""
    began = world.now
    world.network.partition("paused", [[guest.name]])
    world.pause(guest, 1e6)
    meanwhile()
    world.run(seconds)
    guest.skew -= world.now - began
    # With a negative skew, rounding could wake the node just before its timer, again and again.
    next_timeout = guest.node.next_timeout
    guest.node.next_timeout = lambda: next_timeout() + 1e-6
    world.network.mend("paused")
    world.resume(guest)
    world.jump(guest, 0.0)  # sets its timer again


def listed(world, name):
    return {host.statuses().get(name) for host in world.running()}


@pytest.mark.parametrize("how", ["leave", "force-leave", "leave and replacement"])
@pytest.mark.parametrize("seed", SEEDS)
def test_a_paused_guest_turns_no_leave_into_a_failure(seed, how):
    world, (one, _, retired, guest) = pool(seed, "one", "two", "retired", "guest")

    def retire():
        if how == "force-leave":
            world.kill(retired, machine=True)
            world.force_leave(one, "retired")
        else:
            world.leave(retired)
        if how == "leave and replacement":
            world.join(world.add("new"), one)

    freeze(world, guest, retire)
    world.run(120)

    assert listed(world, "retired") <= {LEFT, None}


@pytest.mark.parametrize("crashes", ["during the pause", "after it"])
@pytest.mark.parametrize("seed", SEEDS[:3])
def test_a_crash_after_a_true_return_stays_a_failure(seed, crashes):
    world, (one, _, member, guest) = pool(seed, "one", "two", "member", "guest")

    def leave_and_return():
        world.leave(member)
        world.run(10)
        world.join(world.restart(member), one)
        world.run(10)
        if crashes == "during the pause":
            world.kill(world.hosts["member"])

    freeze(world, guest, leave_and_return)
    if crashes == "after it":
        world.run(5)
        world.kill(world.hosts["member"])
    world.run(120)

    assert listed(world, "member") == {FAILED}


@pytest.mark.parametrize("witness", ["joins", "restarts"])
@pytest.mark.parametrize("seed", SEEDS)
def test_an_old_end_with_a_high_time_from_across_a_partition_hides_no_crash(seed, witness):
    world, (far, near, member, other) = pool(seed, "far", "near", "member", "other")
    world.network.partition("cut", [["far"]])
    world.run(60)
    far.node.member_clock.witness(5000)
    world.force_leave(far, "member", prune=True)  # so only its end reports it
    world.run(10)
    started = world.add("new") if witness == "joins" else world.restart(other, with_memory=True)
    world.join(started, near)
    world.run(15)
    world.kill(member)
    world.run(30)

    world.network.mend("cut")
    world.run(240)

    assert listed(world, "member") == {FAILED}


@pytest.mark.parametrize("seed", SEEDS[:3])
def test_an_old_leave_hides_no_crash_among_newcomers_that_have_not_met_the_pool(seed):
    world, (one, _, member) = pool(seed, "one", "two", "member")
    world.leave(member)
    world.run(10)
    world.force_leave(one, "member", prune=True)
    world.run(60)
    member, new = world.restart(member), world.add("new")
    world.join(new, member)
    world.run(5)
    world.kill(member)
    world.run(30)

    world.join(new, one)
    world.run(120)

    assert listed(world, "member") == {FAILED}


@pytest.mark.parametrize("seed", SEEDS[:2])
def test_a_guest_that_was_reaped_in_its_pause_turns_no_leave_into_a_failure(seed):
    world, (one, _, retired, guest) = pool(
        seed, "one", "two", "retired", "guest", reconnect_timeout=100.0
    )

    def retire_late():
        world.run(100)
        world.leave(retired)

    freeze(world, guest, retire_late)
    assert "guest" not in one.statuses()
    world.join(guest, one)
    world.run(60)

    assert listed(world, "retired") <= {LEFT, None}
