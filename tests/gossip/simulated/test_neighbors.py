"""Lone events get fewer copies, but only in a calm pool where every member can pull."""

from statistics import median

import pytest

from gossip.events import MemberFailed, UserEvent
from gossip.serf.user_events.neighbors import neighbor_count
from gossip.swim.members import Status
from gossip.wire.limits import META_MAX
from tests.support.event_pools import EventPool, payloads
from tests.support.seeds import SHIFT

pytestmark = pytest.mark.slow

NEIGHBORS = 5
AT_ONCE = 6
"""Of Serf's eight copies among 10 to 99 members."""


def settled(count=12, *, plain=0, **settings):
    pool = EventPool(**settings)
    hosts = pool.members(count, plain=plain)
    pool.run(10)
    return pool, hosts


def copies(pool, sender, payload=b"lone event"):
    """Fire an event, and return how many copies each other member sends."""

    def sent(host):
        sample = host.node.membership.meter.samples.get("msgs_sent")
        return sample.count if sample else 0

    before = {host: sent(host) for host in pool.running() if host is not sender}
    pool.fire(sender, "deploy", payload)
    pool.run(3)
    assert all(payload in payloads(host) for host in before)
    return [sent(host) - count for host, count in before.items()]


def is_fewer(counts):
    return 0 < min(counts) <= max(counts) <= NEIGHBORS


def is_full(counts):
    """With other seeds, a single member may find so few targets that its last copies come late."""
    return (median if SHIFT else min)(counts) >= AT_ONCE


@pytest.mark.parametrize(
    ("limit", "members", "count"),
    [(4, 9, 0), (8, 10, 5), (12, 100, 7), (16, 1000, 9), (4, 50, 0), (16, 12, 0), (16, 18, 9)],
)
def test_the_number_of_neighbors_follows_the_retransmit_limit(limit, members, count):
    assert neighbor_count(limit, members) == count


@pytest.mark.parametrize("size", [10, 11, 13])
def test_neighbors_bring_each_members_event_to_all_at_once(size):
    pool, hosts = settled(size)

    for number, sender in enumerate(hosts):
        pool.fire(sender, "deploy")
        pool.run(0.01)
        assert {len(host.told(UserEvent)) for host in hosts} == {number + 1}
        pool.run(1)

    assert is_fewer(copies(pool, hosts[0]))
    assert pool.total("events_pulled") == 0


def test_a_member_that_cannot_pull_brings_the_full_number_back_until_it_leaves():
    pool, hosts = settled()
    assert is_fewer(copies(pool, hosts[0], b"before"))

    plain = pool.add("plain", plain=True)
    pool.join(plain, hosts[0])
    pool.run(10)
    assert is_full(copies(pool, hosts[0], b"with it"))

    pool.leave(plain)
    pool.run(10)
    assert is_fewer(copies(pool, hosts[0], b"after"))


def test_a_failed_member_that_cannot_pull_counts_while_it_gets_gossip():
    pool, (*hosts, plain) = settled(13, plain=1)
    pool.kill(plain)
    pool.run_until(lambda: all(host.told(MemberFailed) for host in hosts), 60)

    pool.run(5)
    assert is_full(copies(pool, hosts[0], b"it may be alive"))

    pool.run(hosts[0].node.config.gossip_to_the_dead_time)
    assert is_fewer(copies(pool, hosts[0], b"it is gone"))


def test_a_member_whose_tags_leave_no_room_for_the_mark_brings_the_full_number_back():
    pool, hosts = settled()
    assert is_fewer(copies(pool, hosts[0], b"before"))

    pool.set_tags(hosts[1], {"a": "x" * (META_MAX - 11)})
    pool.run(10)

    assert is_full(copies(pool, hosts[0]))


def test_a_failed_member_is_nobodys_neighbor():
    pool, (*hosts, victim) = settled()
    assert is_fewer(copies(pool, hosts[0], b"before"))
    pool.kill(victim)
    pool.run_until(lambda: all(host.told(MemberFailed) for host in hosts), 60)
    pool.run(5)

    assert is_fewer(copies(pool, hosts[0]))


def test_a_suspect_neighbor_brings_the_full_number_back():
    pool, (sender, host, *others) = settled()
    for other in others:
        table = host.node.membership.table
        table.set_status(table.get(other.name), Status.SUSPECT, host.node.local_time)

    assert copies(pool, sender)[0] >= AT_ONCE


def test_an_event_without_a_stamp_gets_the_full_number(monkeypatch):
    pool, hosts = settled()
    encode = UserEvent.encode
    monkeypatch.setattr(UserEvent, "encode", lambda event, **_: encode(event, with_stamp=False))

    assert is_full(copies(pool, hosts[0]))


def test_an_event_that_leaves_no_room_for_its_recipients_name_gets_the_full_number():
    pool, hosts = settled(user_event_size_limit=2000)
    sizes = {copies(pool, hosts[0], bytes(size))[0] for size in range(1270, 1330, 10)}

    assert max(sizes) >= AT_ONCE
    assert max(len(entry[-1]) for entry in pool.packets) <= hosts[0].node.config.udp_buffer_size


def test_without_eager_copies_an_event_gets_the_full_number():
    pool, hosts = settled(eager=False)
    pool.run(30)

    assert is_full(copies(pool, hosts[0]))


def test_a_stream_is_batched():
    pool, (sender, host, *_) = settled()
    counters = host.node.membership.meter.counters
    before = counters["gossip_packets"]

    for number in range(100):
        pool.burst(sender, 1, first=number)
        pool.run(0.02)

    pool.wait_for(100, *pool.running())
    assert counters["gossip_packets"] - before < 100


def test_a_member_that_loses_all_copies_pulls_the_event():
    pool, (sender, deaf, *_) = settled()
    pool.network.cut("deaf", lambda _, target: target is deaf, udp_only=True)
    pool.fire(sender, "deploy")
    pool.run(1)
    pool.heal()

    pool.wait_for(1, deaf)

    assert deaf.node.stats["events_pulled"] == 1
