"""User events across upgrades, lost files, long quiet times and very many runs."""

import pytest

from gossip.events import Gap, UserEvent
from gossip.serf.event_log.series_heads import MAX_ADVERTISED
from gossip.wire.user_event import Stamp, stamped
from simulations.world.network import Rejection
from tests.support.event_pools import EventPool, Host, missed, numbers, payloads

pytestmark = pytest.mark.slow

DAY = 24 * 3600.0
HOURLY = {
    f"{task}_interval": 3600.0 for task in ("probe", "gossip", "push_pull", "reap", "reconnect")
}
"""Settings with which a quiet week takes few steps."""


@pytest.mark.parametrize("how", ["leave", "kill"])
def test_an_upgrade_within_the_retention_repeats_no_event_and_loses_none(how: str) -> None:
    pool = EventPool()
    sender, _, old = pool.members(3, plain=1)
    pool.burst(sender, 20)
    pool.run(3)
    getattr(pool, how)(old)
    pool.run_until(lambda: not old.running, 10)
    pool.burst(sender, 600, first=20)

    new = pool.bring_back(old, sender)

    pool.run(40)
    assert sorted(numbers(old, sender)) == list(range(20))
    assert (numbers(new, sender), missed(new)) == (list(range(20, 620)), [])


def test_an_event_that_came_stripped_is_not_delivered_again_with_its_stamp() -> None:
    pool = EventPool()
    sender, away, plain = pool.members(3, plain=1)
    pool.kill(away)
    pool.burst(sender, 5)
    pool.run(3)
    pool.kill(sender)
    back = pool.bring_back(away, plain)
    pool.wait_for(5, back, within=10)
    again = pool.bring_back(back, plain)

    pool.bring_back(sender, again)

    pool.run(10)
    assert (numbers(back, sender), payloads(again)) == (list(range(5)), [])
    assert again.node.event_log.heads.digest == pool[sender.name].node.event_log.heads.digest


def test_a_lost_log_tail_is_fetched_again_and_its_cursors_give_a_gap() -> None:
    pool = EventPool()
    sender, _, victim = pool.members(3)
    assert victim.disk is not None
    pool.burst(sender, 5)
    pool.run(1)
    intact = len(victim.disk.events)
    pool.burst(sender, 5, first=5)
    pool.run(1)
    pool.kill(victim)
    del victim.disk.events[intact:]

    back = pool.bring_back(victim, sender)

    pool.wait_for(5, back)
    entries, before = back.node.event_log.entries, victim.told(UserEvent)
    assert numbers(back, sender) == [5, 6, 7, 8, 9]
    assert entries.read(before[4].cursor, entries.end, 100) == before[5:]
    gap, *rest = entries.read(before[7].cursor, entries.end, 100)
    assert (type(gap), rest) == (Gap, before)


def test_a_sender_that_lost_its_log_tail_is_still_heard() -> None:
    pool = EventPool()
    sender, other = pool.members(2)
    assert sender.disk is not None
    pool.burst(sender, 2)
    intact = len(sender.disk.events)
    pool.burst(sender, 3, first=2)
    pool.run(1)
    pool.kill(sender)
    del sender.disk.events[intact:]

    pool.burst(pool.bring_back(sender, other), 3, first=5)

    pool.run(3)
    assert numbers(other, sender) == list(range(8))


def test_a_restart_after_seven_quiet_days_brings_no_old_event_back() -> None:
    pool = EventPool(**HOURLY)
    sender, other = pool.members(2)
    pool.burst(sender, 5)
    pool.run(7 * DAY)
    assert not sender.node.event_log.heads.advertised
    assert sender.node.ring.snapshot()

    back = pool.bring_back(other, sender)
    pool.run(10)
    pool.burst(sender, 1, first=5)

    pool.run(10)
    assert (numbers(back, sender), missed(back)) == ([5], [])
    assert numbers(sender, sender) == list(range(6))


def test_a_member_that_was_down_for_seven_days_brings_no_old_event_back() -> None:
    pool = EventPool(**HOURLY)
    sender, other = pool.members(2)
    pool.burst(sender, 5)
    pool.run(1)
    pool.kill(sender)
    pool.run(7 * DAY)

    back = pool.bring_back(sender, other)

    pool.run(70)
    assert (numbers(other, sender), missed(other), payloads(back)) == (list(range(5)), [], [])


def test_a_member_that_was_paused_for_seven_days_brings_no_old_event_back() -> None:
    pool = EventPool(**HOURLY)
    sender, other = pool.members(2)
    pool.burst(sender, 5)
    pool.run(1)
    pool.network.firewall = lambda *_ends: Rejection.ICMP
    pool.pause(sender, 7 * DAY)
    pool.run(7 * DAY + 1)
    pool.network.firewall = None

    pool.join(sender, other)
    pool.run(10)
    pool.burst(sender, 1, first=5)

    pool.run(70)
    assert (numbers(other, sender), missed(other)) == (list(range(6)), [])


def hear_of_runs(pool: EventPool, host: Host, count: int) -> None:
    """Give a member one event of each of many short-lived senders, without gossip."""
    events, clock = host.node.user_events, host.node.event_clock
    for number in range(count):
        stamp = Stamp(number.to_bytes(8), 1, 0.0, "job")
        event = stamped(clock.time, "job", b"%d" % number, False, stamp)
        events.receive_pulled(event, stamp, pool.now + (number - count) * 1e-5, 0.0, pool.now)
    pool.drain(host)


def test_twenty_thousand_runs_stay_within_the_bounds_and_bring_no_old_event_back() -> None:
    pool = EventPool()
    busy, away = pool.members(2)
    pool.burst(busy, 3)
    pool.run(3)
    pool.kill(away)
    hear_of_runs(pool, busy, 20_000)

    back = pool.bring_back(away, busy)
    pool.wait_for(MAX_ADVERTISED, back)
    pool.burst(busy, 1, first=3)
    pool.run(5)
    pulls = pool.total("pulls")
    pool.run(35)

    assert pool.total("pulls") == pulls
    assert (numbers(busy, busy), numbers(back, busy)) == ([0, 1, 2, 3], [3])
    assert missed(busy) == missed(back) == []
    assert len(payloads(back)) == MAX_ADVERTISED + 1
    assert len(busy.node.event_log.heads) == 2 * MAX_ADVERTISED
    assert busy.node.event_log.heads.digest == back.node.event_log.heads.digest
