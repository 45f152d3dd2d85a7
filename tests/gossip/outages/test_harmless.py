"""The search for survivors costs nothing in ordinary trouble, and does no harm in an outage."""

import pytest

from gossip.events import MemberFailed, QueryReceived, UserEvent
from gossip.swim.members import Status
from simulations.experiments.scenarios.support.blocked import BlockedWorld
from simulations.world.joined import join_at_once
from simulations.world.switches import Component, without
from simulations.world.world import World
from tests.support.effort import sample
from tests.support.rigs import NodeRig

pytestmark = pytest.mark.slow


def pool(size, seed=1, *, age=3.0, serf=0):
    world = World(seed)
    hosts = [world.add(f"m{number}", plain=0 < number <= serf) for number in range(size)]
    if size > 30:
        join_at_once(world, hosts)
    else:
        for host in hosts[1:]:
            world.join(host, hosts[0])
            world.run(0.02)
    world.run(age)
    return world, hosts


def lose_power(world, hosts):
    for host in hosts:
        world.kill(host, machine=True)


def with_and_without(story):
    with without({Component.SURVIVORS}):
        before = story()
    return story(), before


def total(hosts, counter):
    return sum(host.node.stats[counter] for host in hosts)


def traffic(size, *, dead=0, loss=0.0, has_power=False, seconds=40):
    """Return the packets, bytes and connections of a pool that fires an event every 5 s."""
    world, hosts = pool(size)
    for host in hosts[size - dead :]:
        world.kill(host, machine=not has_power)
    world.network.weather.loss = loss
    for number in range(seconds // 5):
        world.fire(hosts[number % 4], "tick")
        world.run(5)
    return world.packets_sent, world.bytes_sent, world.streams_opened


# Costs


@pytest.mark.parametrize(
    "trouble",
    [
        {"size": 30},
        {"size": 30, "dead": 1},
        {"size": 30, "dead": 2},
        {"size": 30, "dead": 2, "has_power": True},
        {"size": 200, "loss": 0.1, "seconds": 20},
    ],
    ids=str,
)
def test_ordinary_trouble_causes_no_further_packet_or_pull(trouble):
    now, before = with_and_without(lambda: traffic(**trouble))

    assert now == before


@pytest.mark.parametrize("size", [8, 30, sample(80, nightly=200)])
def test_heavy_loss_costs_at_most_60_percent_more_packets(size):
    now, before = with_and_without(lambda: traffic(size, loss=0.3, seconds=20))

    assert now[0] <= 1.6 * before[0]


@pytest.mark.parametrize("cut_off", [1, 3])
def test_members_that_are_cut_off_for_good_stop_calling(cut_off):
    world, hosts = pool(12)
    world.network.partition("cut", [[host.name for host in hosts[:cut_off]]])
    world.run(400)
    calls = total(hosts, "survivor_calls")

    for _ in range(10):
        world.fire(hosts[0], "tick")
        world.run(20)

    assert total(hosts, "survivor_calls") == calls > 0


# Detection


def test_an_unanswered_call_accuses_nobody():
    world, (caller, *others) = pool(12, age=15)
    caller.node.membership.prober.stop()
    world.network.partition("cut", [[caller.name]])

    world.give(caller, caller.node.survivors.search, world.now)
    world.run(30)

    assert caller.node.stats["survivor_calls"] == len(others)
    assert {record.status for record in caller.node.membership.table} == {Status.ALIVE}
    assert caller.node.membership.awareness.score == 0


def test_three_members_that_are_cut_off_list_about_as_many_failures_as_without_calls():
    """Passing their suspicions on would triple the count."""

    def listed(seed):
        world, hosts = pool(24, seed)
        world.network.partition("cut", [[host.name for host in hosts[-3:]]])
        world.run(30)
        return sum(len(host.told(MemberFailed)) for host in hosts[-3:])

    now, before = with_and_without(lambda: sum(map(listed, range(sample(8, nightly=40)))))

    assert now <= 1.5 * before


def test_members_whose_packets_are_held_up_get_no_flood_of_calls():
    """It would fill their sockets, and they would lose the refutations of their suspicions."""
    world = BlockedWorld(128, 1)
    world.run(15)
    slow, healthy = list(world.hosts.values())[:4], list(world.hosts.values())[4:]

    for host in slow:
        world.block(host, 25)
    world.run(30)

    assert total(slow, "survivor_searches") == len(slow)
    assert total(healthy, "survivor_calls") == 0


@pytest.mark.parametrize("fault", ["loss", "slow members"])
def test_the_calls_cause_no_false_failure(fault):
    world, hosts = pool(30)
    if fault == "loss":
        world.network.weather.loss = 0.3
    for _ in range(20):
        if fault == "slow members":
            for host in hosts[-8:]:
                world.pause(host, 2.5)
        world.fire(hosts[0], "tick")
        world.run(3)

    assert total(hosts, "survivor_searches") > 0
    assert [event for host in hosts for event in host.told(MemberFailed)] == []


# Nothing runs twice, and nothing reaches a stranger


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("joins_after", [0, 3])
@pytest.mark.parametrize("kind", [UserEvent, QueryReceived])
@pytest.mark.parametrize("is_new", [False, True], ids=["restarted", "new"])
def test_what_rebooted_the_machines_does_not_run_at_a_later_process(
    is_new, kind, joins_after, seed
):
    """The pool is so young that its joins are still news."""
    world, hosts = pool(12, seed)
    if kind is UserEvent:
        world.fire(hosts[0], "reboot")
    else:
        world.ask(hosts[0], "reboot", request_ack=True, timeout=20.0)
    world.run(2.5)
    lose_power(world, hosts[7:])

    later = world.add("new") if is_new else world.restart(hosts[1])
    world.run(joins_after)
    world.join(later, hosts[2], ignore_old=True)
    world.run_until(lambda: total(hosts, "survivor_searches") > 0, 15, every=0.1)
    world.run(5)

    assert later.told(kind) == []


def test_a_query_whose_ack_was_lost_does_not_run_again_after_a_restart():
    world, (asker, member, seed, *others) = pool(12)
    asker.loss_in = 1.0
    asked = world.ask(asker, "reboot", request_ack=True, timeout=20.0)
    world.run(0.3)
    asker.loss_in = 0.0
    world.run(2.2)
    assert member.told(QueryReceived)
    assert member.name not in asked.acks()
    lose_power(world, others[4:])

    restarted = world.restart(member)
    world.join(restarted, seed, ignore_old=True)
    world.run(15)

    assert asker.node.survivors.known(asker.node.local_time)
    assert restarted.told(QueryReceived) == []


def test_a_query_that_has_closed_is_not_repeated():
    world, hosts = pool(12)
    world.network.partition("cut", [[hosts[1].name]])
    world.ask(hosts[0], "reboot", request_ack=True, timeout=1.0)
    world.run(2.5)
    lose_power(world, hosts[7:])

    world.network.mend()
    world.run(5)

    assert hosts[1].told(QueryReceived) == []


@pytest.mark.parametrize("is_new", [False, True], ids=["restarted", "new"])
def test_a_query_is_not_repeated_to_an_older_process_that_joins_later(is_new):
    world, hosts = pool(12)
    later = world.add("new") if is_new else world.restart(hosts[2])
    later.loss_in = 1.0
    world.run(0.1)
    world.ask(hosts[0], "reboot", request_ack=True, timeout=30.0)
    world.run(2.5)
    lose_power(world, hosts[7:])

    later.loss_in = 0.0
    world.join(later, hosts[1], ignore_old=True)
    world.run(15)

    assert later.told(QueryReceived) == []


def test_an_asker_that_was_paused_past_the_timeout_repeats_nothing():
    world, hosts = pool(12)
    world.network.partition("cut", [[hosts[1].name]])
    lose_power(world, hosts[7:])
    world.ask(hosts[0], "reboot", request_ack=True, timeout=6.0)
    world.run(3)
    world.pause(hosts[0], 4)
    world.run(3.5)

    world.network.mend()
    world.run(10)

    assert hosts[1].told(QueryReceived) == []


@pytest.mark.parametrize("is_serf", [True, False])
@pytest.mark.parametrize("seed", range(5))
def test_another_pool_at_a_survivors_address_gets_no_news_from_the_calls(seed, is_serf):
    world, (sender, gone, *others) = pool(7, seed)
    lose_power(world, others[1:])
    world.run(3)
    sender.node.membership.dissemination.take = lambda *_: []  # only the calls remain
    world.kill(gone)
    world.kill(others[0], machine=True)
    stranger = world.add("other", ip=gone.address[0], pool="other", plain=is_serf)
    calls = sender.node.stats["survivor_calls"]

    world.fire(sender, "wipe-the-cache")
    world.ask(sender, "who", request_ack=True, timeout=5.0)
    world.set_tags(sender, {"role": "primary"})
    world.run(5)

    assert sender.node.stats["survivor_calls"] > calls
    assert stranger.told((UserEvent, QueryReceived)) == []
    assert list(stranger.statuses()) == ["other"]


# Where the events come from


def test_a_dead_senders_event_comes_from_the_survivor_that_has_it():
    world, (sender, holder, *others) = pool(30)
    world.network.partition("cut", [[sender.name, holder.name]])
    world.fire(sender, "failover")
    world.join(holder, sender)
    world.run(0.1)
    assert holder.told(UserEvent)
    lose_power(world, [sender, *others[4:]])

    world.network.mend()
    world.run(3)

    assert [len(host.told(UserEvent)) for host in others[:4]] == [1] * 4


def test_a_large_event_is_not_pulled_from_its_sender_alone():
    world, (sender, *others) = pool(200)
    survivors = others[:59]
    lose_power(world, others[59:])
    world.run(3)

    world.fire(sender, "failover", bytes(100_000), large=True)
    world.run(3)

    assert all(host.told(UserEvent) for host in survivors)
    assert sender.node.stats["pulls_answered"] < len(survivors) / 2


@pytest.mark.parametrize("kind", [UserEvent, QueryReceived])
def test_survivors_that_run_serf_get_as_much_news_within_three_seconds(kind):
    """They depend on the gossip of ours, which have the news already when its first copy arrives."""

    def arrivals(seed):
        world, hosts = pool(50, seed, serf=5)
        lose_power(world, hosts[13:])
        for number in range(12):
            if kind is UserEvent:
                world.fire(hosts[6 + number % 7], "tick")
            else:
                world.ask(hosts[6 + number % 7], "tick", request_ack=True)
            world.run(1)
        world.run(2)
        return sum(len(host.told(kind)) for host in hosts[1:6])

    seeds = range(sample(6, nightly=25))
    now, before = with_and_without(lambda: sum(map(arrivals, seeds)))

    # Queries are gossiped just as before, and the sums of two samples differ by a few per cent.
    assert now >= before * (1 if kind is UserEvent else 0.9)


def test_a_message_that_does_not_fit_beside_the_recipients_name_is_left_out():
    rig = NodeRig(udp_buffer_size=1200)
    rig.learn("b" * 100)

    rig.m.sender.send_named(rig.m.table.get("b" * 100), [bytes(1150), bytes(600), bytes(600)])

    assert [len(packet) < 800 for packet, _ in rig.node.take_packets()] == [True, True]
