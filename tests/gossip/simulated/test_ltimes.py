"""The S8 checker: which clock updates a killed process may lose."""

import pytest

from simulations.campaign.checkers import CHECKERS
from simulations.world.disk import Disk
from simulations.world.watch import Watch
from simulations.world.world import World
lazy from simulations.world.host import Host

FAR = 10**6


def leaping_pool() -> tuple[World, Watch, Host]:
    """Two nodes. The second has a snapshot but no event log, and just received an event far ahead."""
    watch = Watch(CHECKERS)
    world = World(1, watch=watch)
    one, two = world.add("one"), world.add("two", disk=Disk(), plain=True)
    world.join(two, one)
    world.fire(one, "early")
    world.run(3)
    one.node.event_clock.witness(FAR)
    world.fire(one, "late")
    world.run_until(lambda: two.node.event_clock.time > FAR, 1, every=0.001)
    return world, watch, two


def test_unsaved_clock_jump_may_be_lost_in_a_kill() -> None:
    world, watch, two = leaping_pool()
    assert two.disk is not None
    before = two.disk.data

    world.kill(two)
    two.disk.data = before  # lose the whole last write, not a random part
    again = world.restart(two, with_memory=True, plain=True)

    assert again.node.event_clock.time < FAR
    assert watch.violations == []


@pytest.mark.parametrize("forgetful", [False, True])
def test_clock_jump_must_persist_once_there_was_time_to_save_it(*, forgetful: bool) -> None:
    world, watch, two = leaping_pool()
    assert two.disk is not None
    before = two.disk.data
    world.run(0.2)

    world.kill(two)
    if forgetful:
        two.disk.data = before
    again = world.restart(two, with_memory=True, plain=True)

    assert (again.node.event_clock.time < FAR) is forgetful
    assert [violation.invariant for violation in watch.violations] == ["S8"] * forgetful
