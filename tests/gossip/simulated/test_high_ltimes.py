"""High Lamport times lock nobody out.

A pool passes 2**32 after 16 months at 100 events a second, and 2**48 after one bad message.
"""

import pytest

from gossip.events import UserEvent
from gossip.serf.lamport import HIGHEST_TRUSTED
from tests.support.event_pools import EventPool, missed, numbers

pytestmark = pytest.mark.slow

HIGH = [2**32 + 10, 2**48 + 10, 2**52]


def old_pool(ltime):
    """Return a pool whose three clocks have reached a time, and its two members."""
    pool = EventPool()
    hosts = pool.members(2)
    for node in (host.node for host in hosts):
        for clock in (node.member_clock, node.event_clock, node.query_clock):
            clock.time = ltime
    pool.burst(hosts[0], 1)
    pool.run(2)
    return pool, *hosts


@pytest.mark.parametrize("ltime", HIGH)
def test_a_newcomer_gets_and_fires_events(ltime):
    pool, sender, _ = old_pool(ltime)
    new = pool.newcomer("new", sender)
    pool.run(2)

    pool.burst(sender, 1, first=1)
    pool.burst(new, 1)

    pool.run(2)
    assert (numbers(new, sender), numbers(sender, new), missed(new)) == ([1], [0], [])
    assert min(new.node.member_clock.time, new.node.query_clock.time) >= ltime


@pytest.mark.parametrize("has_log", [True, False])
@pytest.mark.parametrize("ltime", HIGH)
def test_a_restarted_member_gets_new_events_and_no_repeat(ltime, has_log):
    pool, sender, away = old_pool(ltime)
    pool.leave(away)
    pool.run_until(lambda: not away.running, 10)
    if not has_log:
        away.disk.events.clear()
    back = pool.restart(away, with_memory=True)
    assert back.node.event_clock.time > ltime
    pool.join(back, sender)
    pool.run(2)

    pool.burst(sender, 1, first=1)

    pool.run(2)
    assert (numbers(back, sender), missed(back)) == ([1], [])
    assert back.told(UserEvent)[0].ltime == sender.told(UserEvent)[-1].ltime > ltime


def test_a_member_that_was_cut_off_from_a_bad_time_recovers_by_a_restart():
    pool = EventPool()
    sender, _, cut_off = pool.members(3)
    pool.isolate(cut_off)
    for node in (host.node for host in pool.running() if host is not cut_off):
        node.witness_event_time(2**49, 0.0)
    pool.burst(sender, 5)
    pool.run(2)
    pool.heal()
    pool.run(40)
    assert cut_off.node.stats["ltimes_refused"]

    pool.kill(cut_off)
    back = pool.bring_back(cut_off, sender)
    pool.run(2)

    pool.burst(sender, 1, first=5)

    pool.run(2)
    assert numbers(back, sender)[-1] == 5


def test_every_accepted_first_time_is_exact_in_javascript():
    """The web UI compares Lamport times as floats."""
    (host,) = EventPool().members(1)

    assert 2**32 < host.node.config.max_ltime_jump < HIGHEST_TRUSTED < 2**53
