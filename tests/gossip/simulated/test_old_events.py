"""Events that are days old arrive once, in order and with their date, and not at a newcomer."""

import pytest

from gossip.events import UserEvent
from gossip.serf.event_log.series_heads import ADVERTISED_FOR, MAX_ANCIENT, SeriesHeads
from gossip.wire.receipt import ReceiptState
from gossip.wire.serf import decode_serf
from tests.support.event_pools import EventPool, missed, numbers, payloads

pytestmark = pytest.mark.slow


def test_after_a_long_weekend_the_oldest_event_comes_first_and_has_its_date():
    pool = EventPool()
    sender, away = pool.members(2)
    pool.kill(away)
    pool.burst(sender, 1)
    pool.pass_days(4)
    pool.burst(sender, 1, first=1)
    pool.run(3)

    back = pool.bring_back(away, sender)

    pool.run(10)
    assert numbers(back, sender) == [0, 1]
    assert [e.stamp for e in back.told(UserEvent)] == [e.stamp for e in sender.told(UserEvent)]


@pytest.mark.parametrize("retention", [3600.0, 0.0])
@pytest.mark.parametrize("days", [4, 7])
def test_a_stale_clock_causes_no_repeat_and_no_notice_not_even_at_a_newcomer(days, retention):
    pool = EventPool(event_retention=retention)
    sender, stale = pool.members(2)
    pool.burst(sender, 1)
    pool.run(1)
    pool.kill(stale)
    pool.pass_days(days)
    new = pool.newcomer("new", sender)
    pool.run(2)

    pool.bring_back(stale, new)

    pool.run(10)
    assert (payloads(sender), payloads(new)) == ([b"0"], [])
    assert missed(sender) == missed(new) == []


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("days", [7, 4, 1])
def test_the_second_machine_skips_what_the_first_fired_alone(days, seed):
    pool = EventPool(seed)
    (first,) = pool.members(1)
    pool.burst(first, 1)
    pool.pass_days(days)

    others = [pool.newcomer(name, first) for name in ("second", "third")]

    pool.run(10)
    assert [payloads(host) for host in (first, *others)] == [[b"0"], [], []]


def test_a_machine_that_wakes_brings_no_old_event_to_a_newcomer():
    pool = EventPool()
    sender, frozen = pool.members(2)
    pool.pause(frozen, 1000)
    pool.burst(sender, 1)  # it waits in the frozen member's socket, and looks fresh later
    pool.pass_days(4)
    new = pool.newcomer("new", sender)
    pool.run(2)

    pool.resume(frozen)

    pool.run(15)
    assert (payloads(frozen), payloads(new), missed(new)) == ([b"0"], [], [])


def test_a_retry_after_ten_days_gets_the_receipts_of_the_first_event():
    pool = EventPool()
    hosts = pool.members(2)
    pool.burst(hosts[0], 1)
    (event,) = hosts[0].told(UserEvent)

    pool.pass_days(10)

    receipts = [host.node.event_log.receipt((event.run, event.seq, False)) for host in hosts]
    assert [receipt.state for receipt in receipts] == [ReceiptState.RECEIVED] * 2


def test_a_newcomer_that_replays_an_old_ring_is_told_of_no_loss():
    pool = EventPool(event_buffer=8)
    sender, _ = pool.members(2)
    pool.burst(sender, 12)
    pool.pass_days(4)

    new = pool.newcomer("new", sender, ignore_old=False)

    pool.run(10)
    assert (numbers(new, sender), missed(new)) == (list(range(4, 12)), [])


@pytest.mark.parametrize("lacks", ["its log", "the head"])
def test_a_member_is_not_told_that_it_lost_old_events_that_it_got(lacks, monkeypatch):
    pool = EventPool()
    sender, away = pool.members(2)
    pool.burst(sender, 5)
    pool.run(40)
    pool.kill(away)
    pool.burst(sender, 1, first=5)
    pool.pass_days(7)
    if lacks == "its log":
        away.disk.events.clear()
    with monkeypatch.context() as patch:  # load no heads, as if release 0.9.0 had forgotten them
        patch.setattr(SeriesHeads, "advance", lambda *_: None)
        back = pool.restart(away, with_memory=True)

    pool.join(back, sender)

    pool.run(10)
    assert (numbers(back, sender), missed(back)) == ([5], [])


def test_the_part_of_an_old_series_that_has_left_the_ring_is_reported_at_once():
    pool = EventPool(event_buffer=8)
    sender, away = pool.members(2)
    pool.kill(away)
    pool.burst(sender, 12)
    pool.pass_days(4)

    back = pool.bring_back(away, sender)

    pool.run(0.1)
    assert (numbers(back, sender), missed(back)) == (list(range(4, 12)), [(sender.name, 1, 4)])


def test_an_old_stamp_is_not_where_earlier_releases_would_read_it():
    pool = EventPool()
    (host,) = pool.members(1)
    pool.burst(host, 1)
    pool.pass_days(4)

    state = decode_serf(host.node.membership.delegate.local_state(join=False))

    assert (list(state.stamps), list(state.old_stamps)) == ([], [(1, 0)])


def test_beyond_six_days_only_the_newest_1024_heads_are_kept():
    heads = SeriesHeads()
    for second in range(3000):
        heads.advance(second.to_bytes(8), "job", 1, second)

    for ancient in (0, MAX_ANCIENT, MAX_ANCIENT + 1, 2000, 3000):
        heads.trim(2 * ADVERTISED_FOR + ancient - 1)

        kept = [int.from_bytes(ident) for ident, _ in heads]
        assert kept == list(range(max(ancient - 1024, 0), 3000))


@pytest.mark.parametrize(("is_stale", "deliveries"), [(False, 1), (True, 2)])
def test_an_event_whose_head_found_no_room_repeats_only_with_a_stale_clock(is_stale, deliveries):
    pool = EventPool(push_pull_interval=2.0)
    sender, other = pool.members(2)
    pool.burst(sender, 1)
    pool.run(1)
    if is_stale:
        pool.kill(other)
    pool.pass_days(7)
    heads = sender.node.event_log.heads
    ((ident, first),) = heads
    for number in range(MAX_ANCIENT):
        heads.advance(number.to_bytes(8), "job", 1, first.last_at + 1)
    heads.trim(sender.node.local_time)
    assert heads.get(ident) is None

    pool.join(pool.restart(other, with_memory=True) if is_stale else other, sender)

    pool.run(10)
    assert (payloads(sender), missed(sender)) == ([b"0"] * deliveries, [])
