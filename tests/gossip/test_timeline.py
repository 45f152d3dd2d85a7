"""The age of a past time, across stalls and suspensions."""

from types import SimpleNamespace

import pytest

from gossip.swim.evidence import Change, State
from gossip.system.machine import Machine, sleep_clocks
from gossip.view.timeline import Timeline


class Member:
    """A machine and its node in one, whose clocks a test sets."""

    def __init__(self):
        self.now = self.local_time = 0.0
        self.asleep = 500.0  # before this start
        self.suspensions = []
        self.journal = SimpleNamespace(number=0)
        self.stats = {"stalls": 0}
        self.timeline = Timeline(self, self)

    def clock(self):
        return self.now

    def slept(self):
        return self.asleep

    def driver_time(self, local):
        return local + (self.now - self.local_time)

    def note_suspension(self, seconds, _now):
        self.suspensions.append(seconds)

    def go_on(self, *, runs=0.0, stalls=0.0, sleeps=0.0):
        self.local_time += runs
        self.now += runs + stalls
        self.asleep += sleeps
        self.stats["stalls"] += stalls > 0
        self.timeline.catch_up()

    def change(self, age=0.0):
        self.journal.number += 1
        return Change(self.journal.number, self.now - age, "web", State.ALIVE, State.FAILED)


def test_only_a_suspension_is_reported_and_only_once():
    member = Member()

    member.go_on(runs=1, stalls=60)
    member.go_on(runs=1, sleeps=300)
    member.go_on(runs=1, sleeps=-5)  # a stall within the reading
    member.go_on(runs=1, sleeps=5)

    assert member.suspensions == [300]


def test_an_age_includes_the_later_stalls_and_suspensions_only():
    member = Member()
    member.go_on(runs=1, stalls=7, sleeps=70)
    local, change = member.local_time, member.change()

    member.go_on(runs=2, stalls=20)
    member.go_on(runs=3, sleeps=300)

    assert member.timeline.since_local(local) == member.timeline.since_change(change) == 325


def test_an_old_failure_that_is_learned_after_a_suspension_keeps_its_age():
    member = Member()
    member.go_on(runs=10, sleeps=300)

    assert member.timeline.since_change(member.change(age=100)) == 100


def test_ages_stay_right_after_a_stall_in_each_second():
    member = Member()
    for _ in range(20_000):
        member.go_on(runs=0.7, stalls=0.3)

    for age in (60, 3600, 15_000):
        assert member.timeline.since_local(0.7 * (20_000 - age)) == pytest.approx(age, rel=0.01)


@pytest.mark.parametrize(
    ("clocks", "chosen"),
    [
        ({"CLOCK_MONOTONIC": 1, "CLOCK_MONOTONIC_RAW": 4, "CLOCK_BOOTTIME": 7}, (7, 1)),
        ({"CLOCK_MONOTONIC": 6, "CLOCK_MONOTONIC_RAW": 4, "CLOCK_UPTIME_RAW": 8}, (4, 8)),
        ({"CLOCK_MONOTONIC": 1, "CLOCK_MONOTONIC_RAW": 4}, None),
    ],
    ids=["Linux", "macOS", "another"],
)
def test_each_system_has_its_clocks_for_suspensions(clocks, chosen):
    assert sleep_clocks(SimpleNamespace(**clocks)) == chosen


def test_a_running_machine_does_not_sleep():
    first, second = (max(Machine().slept() for _ in range(5)) for _ in range(2))

    assert second == pytest.approx(first, abs=0.05)
