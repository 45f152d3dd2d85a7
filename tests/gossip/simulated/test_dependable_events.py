"""E1 to E7: a member gets every event once and in its sender's order, or is told what it missed."""

import pytest

from gossip.events import UserEvent
from gossip.serf.event_log.answers import MAX_SENDING
from gossip.serf.tags import encode_own_tags, is_capable
from gossip.wire.limits import META_MAX
from gossip.wire.messages import UserMessage
from gossip.wire.user_event import stamped
from simulations.world.disk import Disk
from simulations.world.network import Rejection
from tests.support.event_pools import EventPool, missed, numbers, payloads

pytestmark = pytest.mark.slow

# Absences


@pytest.mark.parametrize(("how", "count"), [("leave", 10), ("kill", 2000)])
def test_a_restarted_member_gets_the_events_of_its_downtime(how: str, count: int) -> None:
    pool = EventPool()
    sender, _, away = pool.members(3)
    pool.burst(sender, 5)
    pool.wait_for(5, away)
    getattr(pool, how)(away)
    pool.run_until(lambda: not away.running, 10)
    pool.burst(sender, count, first=5)

    back = pool.bring_back(away, sender)

    pool.wait_for(count, back, within=2)
    assert numbers(back, sender) == list(range(5, 5 + count))


def test_a_paused_member_catches_up() -> None:
    pool = EventPool()
    sender, _, paused = pool.members(3)
    pool.pause(paused, 60)

    pool.burst(sender, 2000)

    pool.wait_for(2000, paused, within=120)
    assert numbers(paused, sender) == list(range(2000))


@pytest.mark.parametrize("counts", [(2000, 0), (2000, 10), (700, 700)])
def test_both_sides_of_a_partition_get_the_events_of_the_other(counts: tuple[int, int]) -> None:
    pool = EventPool()
    one, _, other = hosts = pool.members(3)
    pool.isolate(other)
    pool.burst(one, counts[0])
    pool.burst(other, counts[1])
    pool.run(40)

    pool.heal()
    pool.join(other, one)

    pool.wait_for(sum(counts), *hosts)
    for host in hosts:
        assert [numbers(host, one), numbers(host, other)] == [list(range(n)) for n in counts]


def test_under_loss_events_arrive_once_and_in_order() -> None:
    pool = EventPool()
    hosts = pool.members(6)
    pool.loss = 0.3

    for number in range(300):
        pool.burst(hosts[0], 1, first=number)
        pool.run(0.02)

    pool.wait_for(300, *hosts, within=30)
    assert all(numbers(host, hosts[0]) == list(range(300)) for host in hosts)


# Senders


@pytest.mark.parametrize("has_joined", [False, True])
def test_events_fired_around_the_first_join_reach_a_pool_that_is_ahead(has_joined: bool) -> None:
    pool = EventPool()
    hosts = pool.members(3)
    pool.burst(hosts[0], 600)
    pool.wait_for(600, *hosts)
    new = pool.add("new", disk=Disk())
    pool.join(new, hosts[1])
    pool.run(0.01 if has_joined else 0)

    pool.burst(new, 3)

    pool.wait_for(603, *hosts, within=10)
    assert all(numbers(host, new) == [0, 1, 2] for host in [*hosts, new])
    assert numbers(new, hosts[0]) == missed(new) == []


def test_an_event_that_never_left_its_killed_sender_arrives_after_the_restart() -> None:
    pool = EventPool()
    sender, *others = pool.members(3)
    pool.isolate(sender)
    pool.burst(sender, 1)
    pool.kill(sender)
    pool.heal()

    back = pool.bring_back(sender, others[0])

    pool.wait_for(1, *others)
    assert [numbers(host, sender) for host in (back, *others)] == [[], [0], [0]]


def test_events_that_died_with_their_sender_are_told_before_the_later_ones() -> None:
    pool = EventPool()
    sender, *others = pool.members(4)
    pool.isolate(sender)
    pool.burst(sender, 3)
    pool.run(0.1)
    sender.node.membership.dissemination.events.prune(0, pool.now)
    pool.heal()
    pool.burst(sender, 3, first=3)
    pool.run(0.01)

    pool.kill(sender)

    assert pool.wait_for(3, *others, within=35) >= 30
    for host in others:
        assert (missed(host), numbers(host, sender)) == ([(sender.name, 1, 3)], [3, 4, 5])


def test_equal_events_of_two_members_at_one_time_are_both_delivered() -> None:
    pool = EventPool()
    hosts = pool.members(3)

    assert pool.fire(hosts[0], "reload") == pool.fire(hosts[1], "reload")

    pool.run(40)
    assert [len(payloads(host)) for host in hosts] == [2, 2, 2]


def test_a_false_number_does_not_silence_the_sender() -> None:
    pool = EventPool()
    sender, *others = hosts = pool.members(4)
    pool.burst(sender, 1)
    (first,) = sender.told(UserEvent)
    false = stamped(2, "false", b"", False, (first.run, 1000, 0.0, sender.name))
    pool.inject(others[0], UserMessage(false.encode()).encode())
    pool.run(70)

    pool.burst(sender, 3, first=1)

    pool.run(1)
    assert all(numbers(host, sender) == [0, 1, 2, 3] for host in hosts)
    assert sender.node.stats["event_runs_abandoned"] == 1


def test_events_too_large_for_a_packet_are_pulled_at_once_and_in_order() -> None:
    pool = EventPool(user_event_size_limit=9216)
    hosts = pool.members(8)

    for number in range(6):
        pool.burst(hosts[0], 1, first=number, padding=3000 * (number % 2))

    pool.wait_for(6, *hosts, within=2)
    assert all(numbers(host, hosts[0]) == list(range(6)) for host in hosts)


def test_events_that_fit_a_packet_only_without_their_stamp_keep_their_order() -> None:
    pool = EventPool(user_event_size_limit=9216)
    hosts = pool.members(4)
    sizes = range(1260, 1380, 10)

    for number, size in enumerate(sizes):
        pool.burst(hosts[0], 1, first=number, padding=size)

    pool.run(40)
    assert all(numbers(host, hosts[0]) == list(range(len(sizes))) for host in hosts)


# Pulls


def test_with_tcp_blocked_a_hole_is_given_up_after_a_minute() -> None:
    pool = EventPool()
    sender, _, blocked = pool.members(3)
    pool.network.firewall = lambda *ends: Rejection.ICMP if blocked in ends else None
    pool.isolate(blocked)
    pool.burst(sender, 2)
    pool.run(2)
    pool.heal()

    pool.burst(sender, 2, first=2)

    assert pool.wait_for(2, blocked, within=62) > 59
    assert (missed(blocked), numbers(blocked, sender)) == ([(sender.name, 1, 2)], [2, 3])


def test_expired_events_are_told_without_delay() -> None:
    pool = EventPool(event_retention=5.0, event_buffer=8)
    sender, _, away = pool.members(3)
    pool.kill(away)
    pool.burst(sender, 30)
    pool.run(6)

    back = pool.bring_back(away, sender)

    pool.wait_for(8, back, within=2)
    assert (missed(back), numbers(back, sender)) == ([(sender.name, 1, 22)], list(range(22, 30)))


def test_an_answer_does_not_speak_for_events_fired_while_it_travelled() -> None:
    pool = EventPool(push_pull_interval=0)  # one could bring the events before the pull
    sender = pool.add("sender")
    slow = pool.add("slow")
    pool.join(slow, sender)
    pool.run(4)
    pool.udp_cut = lambda source, _target: source is sender
    pool.burst(sender, 2)
    events = sender.told(UserEvent)
    pool.inject(slow, UserMessage(events[1].encode()).encode())
    pool.run_until(lambda: pool.total("pulls_answered") == 1, 1)
    pool.network.firewall = lambda *_ends: Rejection.ICMP
    pool.burst(sender, 2, first=2)
    pool.inject(slow, UserMessage(sender.told(UserEvent)[3].encode()).encode())
    sender.node.membership.dissemination.events.prune(0, pool.now)
    pool.heal()
    pool.run(40)

    pool.network.firewall = None

    pool.run(2)
    assert (missed(slow), numbers(slow, sender)) == ([], [0, 1, 2, 3])


def test_members_that_are_answered_busy_get_their_events_later() -> None:
    pool = EventPool(event_buffer=32)
    sender, *others = pool.members(MAX_SENDING + 4)
    for host in others:
        pool.kill(host)
    pool.burst(sender, 200, padding=400)
    pool.run(40)
    pool.network.weather.latency = 0.02

    others = [pool.bring_back(host, sender) for host in others]

    pool.wait_for(200, *others)
    assert sender.node.stats["pulls_refused"]
    assert all(numbers(host, sender) == list(range(200)) and not missed(host) for host in others)


def test_e6_an_idle_pool_has_no_pulls_and_as_many_packets_as_one_without_the_protocol() -> None:
    def idle_minute(plain: int) -> tuple[int, int]:
        pool = EventPool()
        hosts = pool.members(8, plain=plain)
        pool.burst(hosts[0], 20)
        pool.run(10)
        packets, pulls = pool.packets_sent, pool.total("pulls")
        pool.run(60)
        return pool.packets_sent - packets, pool.total("pulls") - pulls

    assert idle_minute(plain=0) == idle_minute(plain=8) == (8 * 60 * 2, 0)


def test_a_member_without_room_for_the_mark_warns_and_still_pulls() -> None:
    tags = {"x": "y" * 400}
    tags["x"] += "y" * (META_MAX - len(encode_own_tags(tags, marked=False)))
    pool = EventPool(event_buffer=8)
    sender, _, full = pool.members(3)
    pool.kill(full)
    pool.burst(sender, 50)

    full = pool.bring_back(full, sender, tags=tags)
    pool.wait_for(50, full)
    pool.burst(full, 5)
    pool.run(40)

    assert not is_capable(full.node.membership.own.info.meta)
    assert any("one byte too long" in notice for notice in full.notices)
    assert (numbers(full, sender), numbers(sender, full)) == (list(range(50)), list(range(5)))
    assert not full.node.stats["pulls_answered"]


# Newcomers


def test_a_newcomer_that_joined_through_a_plain_member_is_told_of_later_misses() -> None:
    pool = EventPool(2, event_retention=5.0, event_buffer=8, push_pull_interval=3600.0)
    sender, plain = pool.members(2, plain=1)
    pool.burst(plain, 5)
    pool.run(3)
    new = pool.add("new", disk=Disk())
    pool.join(new, plain)
    pool.run(3)
    pool.kill(new)
    pool.burst(sender, 30)
    pool.run(6)

    back = pool.bring_back(new, sender)

    pool.run(3)
    assert (missed(back), numbers(back, sender)) == ([(sender.name, 1, 22)], list(range(22, 30)))


def test_a_member_without_its_log_does_not_get_its_own_last_event_again():
    pool = EventPool()
    sender, behind, ahead = pool.members(3)
    pool.burst(sender, 1)
    pool.wait_for(1, behind, ahead)
    pool.isolate(behind)
    pool.burst(sender, 1, first=1)
    pool.burst(behind, 5)  # its clock passes the event that it lacks
    pool.wait_for(2, ahead)
    pool.kill(sender)
    pool.heal()
    pool.isolate(ahead)
    back = pool.restart(sender, with_memory=False)
    pool.join(back, behind)
    pool.run(1)

    pool.heal()
    pool.run_until(lambda: numbers(behind, sender) == [0, 1], 60)
    pool.run(10)

    run = sender.told(UserEvent)[0].run
    assert back.node.event_log.heads.head(run) == 2
    assert (numbers(back, sender), missed(back)) == ([], [])


@pytest.mark.parametrize("plain", [0, 2])
def test_a_restart_does_not_bring_the_events_from_before_the_first_join(plain: int) -> None:
    pool = EventPool()
    sender, _ = pool.members(2, plain=plain)
    pool.burst(sender, 5)
    pool.run(3)
    disk = Disk()
    new = pool.add("new", disk=disk)
    pool.join(new, sender)
    pool.run(3)
    pool.kill(new)
    disk.data = b""  # a program may keep a log and no snapshot

    back = pool.bring_back(new, sender)

    pool.run(10)
    assert payloads(new) == payloads(back) == []
