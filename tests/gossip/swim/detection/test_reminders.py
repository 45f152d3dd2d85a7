"""Rate and duration of reminders to recently dead members."""

import pytest

from gossip.swim.detection.reminders import MAX_AT_ONCE, PER_INTERVAL
from gossip.wire.messages import Dead
from tests.support.rigs import SwimRig, address_of

MEMBERS = [f"m{number}" for number in range(9)]


@pytest.fixture
def rig() -> SwimRig:
    rig = SwimRig(start=False, probe_interval=1.0, gossip_to_the_dead_time=30.0)
    rig.learn("ann", *MEMBERS)
    rig.quiet()
    return rig


def reminders(rig: SwimRig) -> list[Dead]:
    """Return the dead messages that were sent to their own subject."""
    return [
        message
        for message, address in rig.sent()
        if isinstance(message, Dead) and address == address_of(message.node)
    ]


def test_reminder_carries_the_incarnation_at_death(rig: SwimRig) -> None:
    rig.believe(Dead(1, "ann", "m1"))
    rig.quiet()
    rig.advance(20)

    assert set(map(repr, reminders(rig))) == {repr(Dead(1, "ann", "me"))}


def test_reminders_begin_within_a_probe_interval() -> None:
    rig = SwimRig(start=False, probe_interval=1.0)
    rig.learn("ann")
    rig.believe(Dead(1, "ann", "me"))
    rig.quiet()
    rig.advance(1)

    assert len(reminders(rig)) == 1


def test_pool_sends_about_two_reminders_per_probe_interval() -> None:
    counts = []
    for seed in range(60):
        rig = SwimRig(seed=seed, start=False, probe_interval=1.0)
        rig.learn("ann", *MEMBERS)
        rig.quiet()
        rig.believe(Dead(1, "ann", "m1"))
        rig.quiet()
        rig.advance(20)
        counts.append(len(reminders(rig)))

    alive = len(MEMBERS) + 1
    assert sum(counts) / len(counts) * alive / 20 == pytest.approx(PER_INTERVAL, rel=0.25)


def test_reminders_end_after_gossip_to_the_dead_time(rig: SwimRig) -> None:
    rig.believe(Dead(1, "ann", "m1"))
    rig.advance(31)
    rig.sent()
    rig.advance(60)

    assert reminders(rig) == []


def test_revived_member_gets_no_reminders(rig: SwimRig) -> None:
    rig.believe(Dead(1, "ann", "m1"))
    rig.learn("ann", incarnation=2)
    rig.quiet()
    rig.advance(20)

    assert reminders(rig) == []


def test_left_member_gets_no_reminders(rig: SwimRig) -> None:
    rig.hear(Dead(1, "ann", "ann"))
    rig.quiet()
    rig.advance(20)

    assert reminders(rig) == []


def test_a_node_that_lost_all_others_sends_a_few_at_a_time(rig: SwimRig) -> None:
    for name in ("ann", *MEMBERS):
        rig.believe(Dead(1, name, "x"))
    rig.quiet()
    rig.advance(10)

    told = reminders(rig)
    assert 8 * MAX_AT_ONCE <= len(told) <= 11 * MAX_AT_ONCE
    assert {message.node for message in told} == {"ann", *MEMBERS}


def test_leaving_node_sends_no_reminders(rig: SwimRig) -> None:
    rig.believe(Dead(1, "ann", "m1"))
    rig.m.leave(rig.now)
    rig.quiet()
    rig.advance(20)

    assert reminders(rig) == []
