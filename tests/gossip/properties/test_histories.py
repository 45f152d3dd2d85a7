"""The order of retained events from two histories."""

from hypothesis import given
from hypothesis import strategies as st

from gossip.retained.histories import Stop, date_for, interleaved, joint_id
from gossip.retained.table import Table, tombstone
from gossip.wire.retained import EventSelector, RetainedEvent

TIMES = st.lists(st.tuples(st.integers(1, 9), st.integers(1, 9)), min_size=1, max_size=4)
IDS = st.integers(1, 2**64 - 1)


def event(ident, ltime, date, node=""):
    return RetainedEvent("deploy", b"", ident, ltime, EventSelector(node=node), fired_at=date)


def ids(entries):
    return [one.id for one in sorted(entries, key=lambda one: one.rank)]


def merged(ours, theirs):
    table = Table()
    table.merge([ours, *interleaved([ours], [theirs])])
    return ids(table.events())


@given(TIMES, TIMES)
def test_both_sides_agree_and_each_keeps_its_order_whatever_its_clocks(left, right):
    ours = [event(f"a{n}", *times, node=str(n)) for n, times in enumerate(left)]
    theirs = [event(f"b{n}", *times, node=str(n)) for n, times in enumerate(right)]
    result = list(interleaved(ours, theirs))
    assert result == list(interleaved(theirs, ours)) == list(interleaved(ours, result))
    assert sorted(ids(result), key=lambda ident: ident[0]) == ids(ours) + ids(theirs)


@given(IDS, IDS)
def test_a_joint_id_is_stable_and_wins_at_an_earlier_release(one, other):
    joint = joint_id(one, other)
    assert 0 < joint == joint_id(other, one) == joint_id(joint, one) <= min(one, other)


def test_a_tombstone_counts_with_the_date_of_its_event():
    old, new = event("old", 9, 100), event("new", 1, 200)
    assert merged(tombstone(old, 10), new) == ["new"]
    assert merged(old, tombstone(new, 2)) == []
    assert merged(new._replace(ltime=10), tombstone(new, 2)) == []


def test_a_slow_clock_does_not_date_an_event_before_its_predecessor():
    assert date_for(event("new", 2, 0), [event("old", 1, 700)], 100) > 700
    assert date_for(event("new", 2, 0), [event("old", 1, 10**9)], 100) == 100


def test_what_follows_our_stop_passes_our_clock_in_its_own_order():
    theirs = [event("c", 1, 50), event("b", 2, 200, "web"), event("a", 3, 300, "api")]
    assert [one.ltime for one in interleaved([], theirs, Stop(100, 20))] == [1, 20, 21]
