"""The ring of user events."""

import pytest

from gossip.serf.user_events.ring import MAX_BUFFERED_EVENTS, EventRing, Verdict
from gossip.wire.serf import UserEvent
from gossip.wire.user_event import Stamp, stamped
from tests.support import internals

NEW, DUPLICATE, TOO_OLD = Verdict.NEW, Verdict.DUPLICATE, Verdict.TOO_OLD


def event(ltime: int, name: str = "deploy", payload: bytes = b"", *, cc: bool = True) -> UserEvent:
    return UserEvent(ltime, name, payload, cc)


def offer(ring: EventRing, *events: UserEvent, clock: int | None = None) -> list[Verdict]:
    """Verdicts, with the clock where witnessing these events has brought it."""
    at = clock or max(e.ltime for e in events) + 1
    return [ring.offer(e, at) for e in events]


def test_s10_repeated_event_is_a_duplicate() -> None:
    ring = EventRing(8)

    assert offer(ring, event(3), event(3), event(3)) == [NEW, DUPLICATE, DUPLICATE]


@pytest.mark.parametrize(
    "other", [event(3, "restart"), event(3, payload=b"2"), event(4), event(3, "", b"deploy")]
)
def test_another_name_payload_or_time_is_another_event(other: UserEvent) -> None:
    ring = EventRing(8)

    assert offer(ring, event(3), other) == [NEW, NEW]


def test_coalesce_flag_is_not_part_of_event_identity() -> None:
    ring = EventRing(8)

    assert offer(ring, event(3, cc=True), event(3, cc=False)) == [NEW, DUPLICATE]


def test_r44_the_same_name_payload_and_time_from_two_members_is_one_event_as_in_serf() -> None:
    ring = EventRing(8)

    assert offer(ring, event(3, payload=b"x"), event(3, payload=b"x")) == [NEW, DUPLICATE]


@pytest.mark.parametrize(("ltime", "verdict"), [(91, TOO_OLD), (92, NEW), (93, NEW), (100, NEW)])
def test_events_a_ring_behind_the_clock_are_too_old(ltime: int, verdict: Verdict) -> None:
    assert offer(EventRing(8), event(ltime), clock=100) == [verdict]


def test_nothing_is_too_old_before_the_clock_has_passed_the_rings_size() -> None:
    assert offer(EventRing(8), event(0), event(1), clock=8) == [NEW, NEW]
    assert offer(EventRing(8), event(0), event(1), clock=9) == [TOO_OLD, NEW]


def test_r37_events_from_before_startup_are_ignored() -> None:
    ring = EventRing(8)
    ring.min_time = 5

    assert offer(ring, event(4), event(5)) == [Verdict.BEFORE_START, NEW]


def test_a_newer_time_takes_the_slot() -> None:
    ring = EventRing(8)
    offer(ring, event(3))

    offer(ring, event(11, "restart"))

    assert ring.snapshot() == [(11, [("restart", b"")])]


def test_the_snapshot_holds_what_was_seen_and_another_ring_takes_it_whole() -> None:
    ring, other = EventRing(8), EventRing(8)
    offer(ring, event(9, "b"), event(6), event(7), event(7, "a", b"\0"))

    snapshot = ring.snapshot()

    assert snapshot == [
        (9, [("b", b"")]),
        (6, [("deploy", b"")]),
        (7, [("deploy", b""), ("a", b"\0")]),
    ]
    for ltime, events in snapshot:
        for name, payload in events:
            assert other.offer(event(ltime, name, payload), 10) is NEW
    assert other.snapshot() == snapshot


def test_s13_events_of_one_time_are_bounded_and_newer_times_make_room() -> None:
    ring = EventRing(8)
    verdicts = [ring.offer(event(1, str(n)), 2) for n in range(MAX_BUFFERED_EVENTS + 5)]

    later = offer(ring, event(9))  # takes the crowded slot

    assert verdicts.count(NEW) == MAX_BUFFERED_EVENTS
    assert verdicts[-5:] == [Verdict.OVER_LIMIT] * 5
    assert later == [NEW]
    assert internals.buffered_events(ring) == 1


def test_a_copy_that_serf_has_passed_on_does_not_erase_the_stamp() -> None:
    ring = EventRing(8)
    original = stamped(3, "deploy", b"", True, Stamp(b"12345678", 1, 0.0, "ann"))

    assert offer(ring, original, event(3)) == [NEW, DUPLICATE]
    assert [kept.seq for _, kept in ring.stamped()] == [1]
