"""Connection limits and eviction."""

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.swim.runtime.connection_limits import REPORT_INTERVAL, Bounds, Places, network_of
from tests.support import internals


class Listener:
    """Places for connections that are numbers, and a clock."""

    def __init__(self, bounds: Bounds) -> None:
        self.ended: list[int] = []
        self.places = Places[int](bounds, self.ended.append)
        self.now = 100.0
        self.last = 0

    def connect(self, address: str, *, count: int = 1, member: bool = False) -> list[int]:
        """Numbers of those that got a place."""
        accepted = []
        for _ in range(count):
            self.last += 1
            if self.places.take(self.last, address, self.now, member=member):
                accepted.append(self.last)
        return accepted


def test_a_stranger_gets_half_of_the_places() -> None:
    listener = Listener(Bounds.with_members(128))
    assert len(listener.connect("10.0.0.9", count=130)) == 64
    assert listener.places.refused == 66


def test_strangers_together_leave_a_quarter_of_the_places_to_members() -> None:
    listener = Listener(Bounds.with_members(128))
    accepted = [listener.connect(f"10.0.0.{number}", count=50) for number in range(5)]
    assert sum(map(len, accepted)) == 96
    assert len(listener.connect("10.0.1.1", count=40, member=True)) == 32


def test_an_address_with_members_gets_as_many_places_as_there_are() -> None:
    listener = Listener(Bounds.with_members(128))
    assert len(listener.connect("127.0.0.1", count=130, member=True)) == 128


def test_a_stranger_finds_a_place_when_others_have_been_silent_for_a_moment() -> None:
    listener = Listener(Bounds.with_members(8))
    first, *_ = listener.connect("10.0.0.1", count=4)
    listener.connect("10.0.0.2", count=4)
    assert listener.connect("10.0.0.3") == []
    listener.now += 0.25
    assert listener.connect("10.0.0.3")
    assert listener.ended == [first]


def test_address_over_its_limit_evicts_only_its_own_connections() -> None:
    listener = Listener(Bounds.with_members(16))
    other = listener.connect("10.0.0.1")
    mine = listener.connect("10.0.0.2", count=8)
    listener.now += 1
    assert len(listener.connect("10.0.0.2", count=3)) == 3
    assert listener.ended == mine[:3]
    assert other[0] not in listener.ended


def test_silent_strangers_go_before_silent_members() -> None:
    listener = Listener(Bounds.with_members(4))
    (member,) = listener.connect("10.0.1.1", member=True)
    strangers = listener.connect("10.0.0.1", count=3)
    listener.now += 1
    assert len(listener.connect("10.0.1.2", count=4, member=True)) == 4
    assert listener.ended == [*strangers, member]


def test_connection_that_sent_data_is_not_evicted() -> None:
    listener = Listener(Bounds(total=2))
    first, second = listener.connect("10.0.0.1", count=2)
    listener.places.spoke(first)
    listener.now += 1
    assert listener.connect("10.0.0.2")
    assert listener.ended == [second]
    listener.places.spoke(listener.last)
    listener.now += 1
    assert listener.connect("10.0.0.3") == []


def test_connections_without_an_address_count_only_towards_the_total() -> None:
    listener = Listener(Bounds(total=5, per_address=1))
    assert len(listener.connect("", count=6, member=True)) == 5


def test_reports_name_the_busiest_address_once_a_minute() -> None:
    listener = Listener(Bounds.with_members(8))
    listener.connect("10.0.0.1")
    assert listener.places.report(listener.now) is None
    listener.connect("10.0.0.2", count=5)
    report = listener.places.report(listener.now)
    assert report == "closed=1 open=5 most_from=10.0.0.2 theirs=4"
    listener.connect("10.0.0.2", count=7)
    assert listener.places.report(listener.now + REPORT_INTERVAL - 1) is None
    report = listener.places.report(listener.now + REPORT_INTERVAL)
    assert report == "closed=7 open=5 most_from=10.0.0.2 theirs=4"
    assert listener.places.report(listener.now + 10 * REPORT_INTERVAL) is None


@pytest.mark.parametrize(
    ("ip", "network"),
    [
        ("10.0.0.1", "10.0.0.1"),
        ("::ffff:10.0.0.1", "10.0.0.1"),
        ("2001:db8:1:2:3:4:5:6", "2001:db8:1:2::/64"),
    ],
)
def test_ipv6_addresses_are_counted_by_network(ip: str, network: str) -> None:
    assert network_of(ip) == network


STEPS = st.lists(
    st.tuples(
        st.sampled_from(["take", "take", "take", "spoke", "free"]),
        st.integers(0, 40),
        st.sampled_from(["", "10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4"]),
        st.booleans(),
        st.floats(0, 0.5),
    ),
    max_size=200,
)


@given(steps=STEPS, total=st.integers(1, 12), per_address=st.integers(0, 5))
def test_every_bound_holds_whatever_happens(
    steps: list[tuple[str, int, str, bool, float]], total: int, per_address: int
) -> None:
    bounds = Bounds.with_members(total, per_address=per_address)
    open_: dict[int, tuple[str, bool]] = {}
    places = Places[int](bounds, open_.__delitem__)
    now = 0.0
    for number, (step, chosen, address, member, pause) in enumerate(steps):
        now += pause
        if step == "take":
            if places.take(number, address, now, member=member):
                open_[number] = address, member
        elif step == "spoke":
            places.spoke(chosen)
        else:
            places.free(chosen)
            open_.pop(chosen, None)
        assert len(places) == len(open_) <= total
        assert sum(not member for _, member in open_.values()) <= total - bounds.reserved
        if per_address:
            counts = Counter(address for address, _ in open_.values() if address)
            assert max(counts.values(), default=0) <= per_address
    for holder in list(open_):
        places.free(holder)
    assert (len(places), internals.peers(places)) == (0, {})
    assert internals.silent_peers(places) == {True: {}, False: {}}
