"""A member that was away for days gets each event that it missed, or a loss report."""

from functools import partial

import pytest

from gossip.serf.event_log import absence as module
from gossip.serf.event_log import old_series
from gossip.serf.event_log.absence import ASK_FOR, MAX_ANSWERS, Absence
from gossip.serf.event_log.log import EventLog
from gossip.serf.event_log.series_heads import SeriesHeads
from gossip.serf.event_log.stored import StoredLog
from gossip.wire.pull import RunState
from gossip.wire.state import StateSync
from simulations.world.disk import EPOCH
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
    monkeypatch.setattr(old_series, "MAX_ANCIENT", 1)  # a member forgets only beyond so many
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


# A partition in which both sides keep company


def cut_for_days(pool, *, meanwhile=lambda: None):
    """Cut two members off, and let the other side fire. Each side goes on exchanging states."""
    sender, _, *apart = hosts = pool.members(4)
    pool.isolate(*apart)
    date = EPOCH + pool.now + pool.passed
    sender.node.user_event("deploy", LARGE, pool.time_of(sender), at=date, large=True)
    pool.drain(sender)
    pool.run(3)
    meanwhile()
    sender, other, *apart = hosts = [pool.hosts[host.name] for host in hosts]
    for _ in range(DAYS * 26):
        pool.passed += 0.95 * HOUR
        for host in pool.running():
            pool.jump(host, 0.95 * HOUR)
        pool.run(0.1)
        pool.join(sender, other)
        pool.join(*apart)
        pool.run(0.1)
    for host in pool.running():  # stalls this short do not age a series
        host.node.event_log.heads.stalled(DAYS * 24 * HOUR, host.node.local_time)
    pool.run(1)
    return hosts


def heal(pool, hosts):
    pool.heal()
    pool.join(hosts[2], hosts[0])
    pool.run(100)


@pytest.mark.parametrize("restarts", [False, True])
def test_each_member_of_the_other_side_gets_one_loss_report(restarts):
    pool = Site()

    def restart():  # the series' date must be on the disk
        for name in ["node-0", "node-1"] * restarts:
            pool.restart(pool.hosts[name], with_memory=True)

    hosts = cut_for_days(pool, meanwhile=restart)

    heal(pool, hosts)
    pulls = pool.total("pulls")
    pool.run(100)

    assert [missed(host) for host in hosts] == [[]] * 2 + [[(hosts[0].name, 1, 1)]] * 2
    assert pool.total("pulls") == pulls


def test_the_other_side_gets_the_event_if_it_is_still_in_a_log():
    pool = Site(event_retention=30 * 24 * HOUR)
    hosts = cut_for_days(pool)

    heal(pool, hosts)

    assert [(payloads(host), missed(host)) for host in hosts] == [([LARGE], [])] * 4


@pytest.mark.parametrize("came", ["just after the event", "just before the heal"])
def test_a_member_that_came_after_the_event_hears_nothing_of_it(came):
    pool, new = Site(), []

    def come():
        pool.heal()
        new.append(pool.add("new"))
        pool.isolate(*new, pool.hosts["node-2"], pool.hosts["node-3"])
        pool.join(new[0], pool.hosts["node-2"])
        pool.run(1)

    hosts = cut_for_days(pool, meanwhile=come if "after" in came else lambda: None)
    if not new:
        come()

    heal(pool, hosts)

    assert (payloads(new[0]), missed(new[0])) == ([], [])
    assert missed(hosts[2]) == [(hosts[0].name, 1, 1)]


def test_the_history_of_old_series():
    def member(day):
        rig = NodeRig()
        rig.node.set_epoch((100 + day) * 24 * HOUR - rig.now, rig.now)
        rig.merge(StateSync(1, {"B": 1}, [], 1, [], 1, sender="B"))
        return partial(rig.node.user_events.pulls.old_series.is_owed, at=rig.now + 9 * 24 * HOUR)

    with history(old_series) as row:
        for day in (1, 3, None):
            date = (100 + day) * 86_400_000 if day else 0
            state = RunState(b"series 1", "D", 1, 1, 0, 4 * 86_400_000, date)
            what = f"last event on day {day}" if day else "last event unknown"
            row(what, *("yes" if member(entry)(state) else "no" for entry in (0, 2)))


def test_a_member_that_may_have_forgotten_the_series_reports_no_loss(monkeypatch):
    monkeypatch.setattr(old_series, "MAX_ANCIENT", 2)
    pool = Site()

    def run_jobs():
        node = pool.hosts["node-2"].node
        for job in range(2):
            node.event_log.heads.advance(job.to_bytes(8), "job", 1, node.local_time - 100 * HOUR)
        node.event_log.heads.trim(node.local_time)

    hosts = cut_for_days(pool, meanwhile=run_jobs)

    heal(pool, hosts)

    assert [len(missed(host)) for host in hosts] == [0, 0, 0, 1]


def test_a_quiet_pool_with_old_series_and_a_newcomer_reports_nothing_and_stops_pulling():
    pool = Site()
    hosts = pool.members(3)
    pool.fire_and_wait(hosts[0])
    hosts.append(pool.newcomer("new", hosts[1]))
    pool.pass_days(DAYS)
    pool.run(HOUR / 30)
    pulls = pool.total("pulls")

    pool.run(100)

    assert (pool.total("events_missed"), pool.total("pulls")) == (0, pulls)
