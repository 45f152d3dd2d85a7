"""A member that was away for days gets each event that it missed, or a loss report."""

import pytest

from gossip.serf.event_log import absence as module
from gossip.serf.event_log.absence import ASK_FOR, MAX_ANSWERS, Absence
from gossip.serf.event_log.log import EventLog
from gossip.serf.event_log.series_heads import SeriesHeads
from gossip.serf.event_log.stored import StoredLog
from tests.gossip.docstrings.history import history
from tests.support.event_pools import EventPool, missed, payloads
from tests.support.rigs import NodeRig

pytestmark = pytest.mark.slow

HOUR = 3600.0
DAYS = 4
LARGE = bytes(2000)
"""No push/pull carries such a payload."""


class Site(EventPool):
    """A pool whose Unix time follows the days that pass, also at stopped members."""

    passed = -30 * 24 * HOUR  # a simulated disk stores no date after the simulator's own

    def __init__(self, *seed, event_retention=2.0, **settings):
        # The days pass as stalls, which do not count towards the retention.
        super().__init__(*seed, event_retention=event_retention, **settings)

    def set_clock(self, host, error=0.0):
        super().set_clock(host, self.passed + error)

    def pass_days(self, days):
        self.passed += days * 24 * HOUR
        super().pass_days(days)

    def fire_and_wait(self, sender):
        self.fire(sender, "deploy", LARGE, large=True)
        self.pass_days(DAYS)


def test_a_member_that_was_off_gets_one_loss_report():
    pool = Site()
    sender, away = pool.members(2)
    pool.kill(away)
    pool.fire_and_wait(sender)

    back = pool.bring_back(away, sender)
    pool.run(5)
    again = pool.bring_back(back, sender)
    pool.run(5)

    assert (missed(back), missed(again)) == ([(sender.name, 1, 1)], [])


@pytest.mark.parametrize("how", ["cut off", "frozen"])
@pytest.mark.parametrize("has_files", [False, True])
def test_a_running_member_gets_a_loss_report(how, has_files):
    pool = Site()
    sender, away, *_ = pool.members(2)
    if not has_files:
        away = pool.add("bare")
        pool.join(away, sender)
        pool.run(3)
    pool.isolate(away)
    if how == "frozen":
        pool.pause(away, 1000)
    pool.fire_and_wait(sender)

    pool.heal()
    pool.resume(away)

    pool.run_until(lambda: missed(away), 90)
    assert (payloads(away), missed(away)) == ([], [(sender.name, 1, 1)])


def test_a_log_of_an_earlier_release_dates_the_absence_by_its_last_write(monkeypatch):
    summary = StoredLog._summary  # noqa: SLF001

    def without_dates(*arguments):
        return {key: value for key, value in summary(*arguments).items() if key != "dates"}

    monkeypatch.setattr(StoredLog, "_summary", without_dates)
    pool = Site()
    pool.passed = 0.0
    sender, away = pool.members(2)
    pool.kill(away)
    pool.fire_and_wait(sender)

    back = pool.bring_back(away, sender)

    pool.run(5)
    assert missed(back) == [(sender.name, 1, 1)]


def test_an_event_within_a_long_retention_is_delivered():
    pool = Site(event_retention=7 * 24 * HOUR)
    sender, away = pool.members(2)
    pool.kill(away)
    pool.fire_and_wait(sender)

    back = pool.bring_back(away, sender)

    pool.run(5)
    assert (payloads(back), missed(back)) == ([LARGE], [])
    assert NodeRig(event_retention=7 * 24 * HOUR).node.take_notices() == []


@pytest.mark.parametrize("first", ["new", "away too", "Serf"])
def test_a_first_peer_that_lacks_the_series_does_not_end_the_search(first):
    pool = Site(push_pull_interval=5.0)
    sender, away, other = pool.members(3)
    pool.kill(away)
    pool.kill(other)
    pool.fire_and_wait(sender)
    pool.isolate(sender)
    if first == "away too":
        peer = pool.restart(other, with_memory=True)
    else:
        peer = pool.add("peer", plain=first == "Serf")
    back = pool.bring_back(away, peer)
    pool.run(10)

    pool.heal()
    pool.join(back, sender)

    pool.run_until(lambda: missed(back), 90)
    assert missed(back) == [(sender.name, 1, 1)]


@pytest.mark.parametrize("seed", range(3))
def test_another_member_is_asked_if_one_has_just_died(seed):
    pool = Site(seed)
    sender, away, holder = pool.members(3)
    pool.kill(away)
    pool.fire_and_wait(sender)
    pool.kill(sender, machine=True)

    back = pool.bring_back(away, holder)

    pool.run_until(lambda: missed(back), 90)
    assert missed(back) == [(sender.name, 1, 1)]


@pytest.mark.parametrize("moment", ["before the answer", "before the report"])
def test_a_restart_just_after_the_return_asks_again(moment):
    pool = Site()
    sender, away, _ = pool.members(3)
    pool.kill(away)
    pool.fire_and_wait(sender)
    back = pool.bring_back(away, sender)
    if moment == "before the answer":
        pool.run_until(lambda: back.node.stats["states_merged"], 5, every=0.0001)
    else:
        pool.run_until(lambda: back.node.user_events.ordering.holes, 5, every=0.001)
    pool.fire(back, "up")  # writes the log
    assert missed(back) == []

    again = pool.bring_back(back, sender)

    pool.run(5)
    assert missed(again) == [(sender.name, 1, 1)]


def test_a_clock_that_stood_still_shows_the_absence_once_it_is_set():
    pool = Site(push_pull_interval=5.0)
    sender, away = pool.members(2)
    pool.kill(away)
    pool.fire_and_wait(sender)
    back = pool.bring_back(away, sender)
    pool.set_clock(back, -DAYS * 24 * HOUR)
    pool.run(2)

    pool.set_clock(back)

    pool.run_until(lambda: missed(back), 15)
    assert missed(back) == [(sender.name, 1, 1)]


@pytest.mark.parametrize("has_head", [False, True])
def test_quiet_days_report_no_loss_and_the_pulls_end(has_head, monkeypatch):
    pool = Site(push_pull_interval=5.0)
    sender, away = pool.members(2)
    pool.fire_and_wait(sender)
    pool.run(10)
    pool.fire(sender, "up")  # writes the log
    pool.run(1)
    pool.kill(away)
    pool.pass_days(DAYS)
    advance, old = SeriesHeads.advance, next(iter(sender.node.event_log.heads))[0]
    with monkeypatch.context() as patch:
        if not has_head:  # as if newer series had left no room for it
            patch.setattr(SeriesHeads, "advance", lambda *a: a[1] == old or advance(*a))
        back = pool.bring_back(away, sender)
    pool.run(10)
    pulls = back.node.stats["pulls"]

    pool.run(20)

    assert (payloads(back), missed(back), back.node.stats["pulls"]) == ([], [], pulls)


def returned():
    """Return the absence of a member that had a push/pull at hour 0, and the next at hour 96."""
    absence = Absence(EventLog(NodeRig().node.config, b""))
    absence.note_state(0.0, 0.0)
    assert not absence.wants_pull
    absence.note_state(96 * HOUR, 0.0)
    return absence


def test_the_history_of_the_docstring():
    absence = Absence(EventLog(NodeRig().node.config, b""))

    def asked():
        names = [name for name in "BC" if absence.wants_pull and absence.may_ask(name)]
        for name in names:
            absence.note_question(name)
        return ", ".join(names) or "nobody"

    with history(module) as row:
        absence.note_state(0.0, 0.0)
        row("a push/pull at hour 0", asked())
        absence.note_state(96 * HOUR, 0.0)
        row("a push/pull at hour 96", asked())
        absence.note_answer("B", 0.0)
        row("B's answer, and none from C", asked())
        absence.note_state(96 * HOUR + 30, 30.0)
        row("the next push/pull", asked())
        absence.note_answer("C", 30.0)
        absence.note_state(96 * HOUR + 60, 60.0)
        row("C's answer, and a push/pull", asked())


@pytest.mark.parametrize(
    ("answers", "seconds", "goes_on"),
    [(0, ASK_FOR, True), (1, ASK_FOR - 1, True), (1, ASK_FOR, False), (MAX_ANSWERS, 1, False)],
)
def test_the_search_ends_but_not_without_an_answer(answers, seconds, goes_on):
    absence = returned()
    for number in range(answers):
        absence.note_answer(str(number), 0.0)

    absence.note_state(96 * HOUR + seconds, seconds)

    assert absence.wants_pull == goes_on
