"""E14: periodic exchanges leave out the events that both sides have, and no others."""

import random

import pytest

from gossip.serf.delegate import SerfDelegate
from gossip.serf.event_log.series_heads import ADVERTISED_FOR
from gossip.wire.serf import decode_serf
from gossip.wire.user_event import Stamp, stamped
from simulations.campaign.checkers.brief import BriefStatesSuffice
from simulations.world.watch import Watch
from tests.support.event_pools import EventPool, payloads

pytestmark = pytest.mark.slow


def idle_bytes(pool, seconds):
    before = pool.bytes_sent
    pool.run(seconds)
    return (pool.bytes_sent - before) / seconds


@pytest.fixture
def states(monkeypatch):
    """The states that members send."""
    sent, local_state = [], SerfDelegate.local_state

    def sending(self, **how):
        data = local_state(self, **how)
        sent.append(decode_serf(data))
        return data

    monkeypatch.setattr(SerfDelegate, "local_state", sending)
    return sent


@pytest.mark.parametrize(("days", "newcomers"), [(0, 0), (0, 2), (4, 0), (10, 2)])
def test_an_idle_pool_with_a_full_ring_sends_less_than_a_tenth(days, newcomers, monkeypatch):
    pool = EventPool()
    sender, *_ = pool.members(5)
    pool.burst(sender, 520, padding=100)  # about the size of an agent's small event
    pool.pass_days(days)
    for number in range(newcomers):  # each gets a ring of its own
        pool.newcomer(f"new-{number}", sender)
        pool.run(2)
        pool.burst(sender, 1)
        pool.pass_days(days)
    pool.run(300)

    brief = idle_bytes(pool, 120)

    monkeypatch.setattr(SerfDelegate, "may_be_brief", lambda *_: False)
    assert brief < idle_bytes(pool, 60) / 10


def test_only_periodic_exchanges_are_brief_and_unnumbered_events_always_travel(states):
    pool = EventPool(push_pull_interval=2.0)
    one, other, plain = pool.members(3, plain=1)
    pool.fire(one, "numbered")
    pool.fire(plain, "plain")
    pool.run(2)
    pool.leave(plain)
    pool.run(15)

    def exchanged():
        found = {(s.brief, *sorted(e[0] for _, slot in s.events for e in slot)) for s in states}
        states.clear()
        return found

    states.clear()
    pool.run(4)
    assert exchanged() == {(True, "plain")}

    pool.join(one, other)
    one.node.membership.state_exchange.exchange_with_anyone(pool.now)
    pool.drain(one)
    pool.run(0.01)
    assert exchanged() == {(False, "numbered", "plain")}


def test_a_member_without_the_mark_gets_no_brief_state():
    pool = EventPool()
    one, other, plain = pool.members(3, plain=1)
    pool.burst(one, 1)
    pool.run(1)
    pool.join(one, other)
    pool.run(0.01)
    membership = one.node.membership

    assert membership.delegate.may_be_brief(membership.table.get(other.name))
    assert not membership.delegate.may_be_brief(membership.table.get(plain.name))


@pytest.mark.parametrize("holder_dials", [True, False])
def test_one_periodic_exchange_brings_an_old_event_that_the_digests_do_not_show(holder_dials):
    pool = EventPool(push_pull_interval=0.0)
    holder, other = pool.members(2)
    pool.burst(holder, 1)
    pool.pass_days(4)
    old = stamped(2, "old", b"1", False, Stamp(bytes(8), 1, 0.0, "gone"))
    now = holder.node.local_time
    holder.node.user_events.receive_pulled(old, old.stamp, now - 2 * ADVERTISED_FOR, 0.0, now)
    dialer = holder if holder_dials else other
    membership, opened = dialer.node.membership, pool.streams_opened

    membership.state_exchange.exchange_with_anyone(dialer.node.local_time, periodic=True)
    pool.drain(dialer)

    pool.run(0.1)
    assert payloads(other) == [b"0", b"1"]
    assert pool.streams_opened - opened == 2


def take_random_step(pool, dice, number):
    one, other = dice.sample(pool.running(), 2)
    steps = [
        *[lambda: pool.burst(one, dice.choice((1, 3, 20)), first=100 * number)] * 4,
        *[lambda: pool.isolate(one), pool.heal] * 2,
        lambda: pool.pass_days(4),
        lambda: pool.bring_back(one, other),
        lambda: pool.newcomer(f"new-{number}", one, ignore_old=dice.random() < 0.5),
        lambda: pool.pause(one, 5),
    ]
    dice.choice(steps)()


@pytest.mark.search(seed=[0])
@pytest.mark.parametrize("seed", range(4))
def test_e14_no_brief_state_withholds_an_event_while_days_pass(seed, states):
    dice, watch = random.Random(seed), Watch([BriefStatesSuffice])
    pool = EventPool(seed, watch=watch, push_pull_interval=4.0, event_buffer=32)
    pool.members(5)

    for number in range(30):
        take_random_step(pool, dice, number)
        pool.run(dice.choice((0.1, 2, 10)))
    pool.heal()
    pool.run(60)
    pool.pass_days(4)  # digests differ while members disagree on whether a series is old
    pool.run(140)

    assert watch.violations == []
    assert pool.covered["brief_states"] > 100
    assert all(state.brief for state in states[-20:])
