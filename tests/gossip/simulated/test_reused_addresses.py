"""A member's address passes to a node of another pool, and the pools stay apart (S12)."""

import pytest

from gossip.config import Config
from gossip.events import MemberStatus, QueryReceived
from gossip.wire.keyring import Keyring
from gossip.wire.messages import Dead, Ping, Suspect, UserMessage, decode_message
from simulations.campaign.checkers import CHECKERS
from simulations.world.disk import Disk
from simulations.world.watch import Watch
from simulations.world.world import World
from tests.support.rigs import SwimRig, address_of

pytestmark = pytest.mark.slow


def pool_of(world, pool, count, keys=()):
    hosts = [
        world.add(f"{pool}-{n}", pool=pool, disk=Disk(), keyring=Keyring(keys) if keys else None)
        for n in range(count)
    ]
    for host in hosts[1:]:
        world.join(host, hosts[0])
    world.run(20)
    return hosts


def replace(world, old, peer, keys=()):
    world.kill(old, machine=True)
    keyring = Keyring(keys) if keys else None
    heir = world.add("heir", ip=old.address[0], pool=peer.pool, keyring=keyring)
    world.join(heir, peer)
    return heir


def sees(host, other):
    return host.statuses().get(other.name) is MemberStatus.ALIVE


@pytest.mark.parametrize("keys", [(), (b"k" * 16,)])
@pytest.mark.parametrize("profile", [Config.lan, Config.wan])
def test_s12_a_busy_pool_sends_nothing_into_the_pool_that_got_an_address(profile, keys):
    watch = Watch(CHECKERS)
    world = World(profile=profile, watch=watch)
    stage, prod = pool_of(world, "stage", 3, keys), pool_of(world, "prod", 1, keys)
    heir = replace(world, stage[2], prod[0], keys)
    for _ in range(20):  # so that one goes to the heir before a probe has found it
        stage[1].node.membership.state_exchange.exchange_with_anyone(world.now)
        world.drain(stage[1])
        world.run(0.005)

    for second in range(240):
        if second < 60:
            world.fire(stage[0], "deploy")
            world.ask(stage[1], "load")
            world.set_tags(stage[0], {"v": str(second)})
            stage[1].node.membership.state_exchange.exchange_with_anyone(world.now)
            world.drain(stage[1])
        world.run(1)

    assert watch.violations == []
    assert heir.node.stats["packets_for_another_name"]
    assert heir.node.stats["states_for_another_name"]
    assert stage[0].statuses()["stage-2"] is MemberStatus.FAILED
    assert any("does not answer as 'stage-2'" in n for n in stage[0].notices + stage[1].notices)


def test_s12_a_snapshot_does_not_lead_into_another_pool():
    watch = Watch(CHECKERS)
    world = World(watch=watch)
    stage, prod = pool_of(world, "stage", 2), pool_of(world, "prod", 1)
    world.kill(stage[0])
    replace(world, stage[1], prod[0])

    again = world.restart(stage[0], with_memory=True)
    world.run(120)

    assert watch.violations == []
    assert again.node.stats["addresses_not_confirmed"]


def test_s12_an_address_that_changes_hands_after_the_ping_is_not_joined():
    world = World()
    (dialer,), (old,) = pool_of(world, "stage", 1), pool_of(world, "old", 1)
    ends, state_exchange = [], dialer.node.membership.state_exchange
    ping = state_exchange.join_member(
        old.name, old.address, lambda exchange, _: ends.append(exchange.error), world.now, pause=0.3
    )
    world.drain(dialer)
    world.run(0.1)
    assert ping.answered

    world.kill(old)
    heir = world.add("heir", ip=old.address[0], pool="prod")
    world.run(5)

    assert (list(dialer.statuses()), list(heir.statuses())) == ([dialer.name], [heir.name])
    assert heir.node.stats["states_for_another_name"] == 1
    assert [bool(error) for error in ends] == [True]


def test_a_member_found_absent_gets_only_its_own_accusations():
    world = World(
        silence_grace=15, restart_grace=15
    )  # it is still suspect when both have probed it
    *stage, old = pool_of(world, "stage", 3)
    world.kill(old)
    world.run_until(lambda: all(host.node.stats["probes_failed"] for host in stage), 10)
    world.run(0.1)
    got, codec = [], old.node.membership.packet_codec
    listener = world.add("listener", ip=old.address[0])
    listener.node.receive_packet = lambda data, *_: got.extend(codec.decode(data))

    for second in range(40):
        world.fire(stage[0], "deploy")
        world.set_tags(stage[1], {"v": str(second)})
        world.run(1)

    assert {type(decode_message(part)) for part in got} == {Ping, Suspect, Dead}


def test_a_paused_member_gets_the_queries_that_were_asked_while_it_was_suspect():
    world = World()
    first, _, paused = pool_of(world, "stage", 3)
    world.pause(paused, 60)
    world.run_until(lambda: first.node.stats["probes_failed"], 10)
    world.ask(first, "load")
    world.run(2)

    world.resume(paused)

    world.run_until(lambda: paused.told(QueryReceived), 1)


def test_broadcasts_on_a_ping_for_another_name_are_dropped():
    rig = SwimRig()

    rig.hear(Ping(1, "former"), UserMessage(b"news"))

    assert rig.delegate.messages == []


def test_every_packet_of_a_long_list_of_broadcasts_names_its_recipient():
    rig = SwimRig(udp_buffer_size=65507)
    rig.learn("ann")
    for number in range(600):
        rig.m.dissemination.events.push(UserMessage(b"%d" % number).encode(), rig.now)
    rig.m.dissemination.wake(rig.now)

    rig.advance(0.01)

    packets = [messages for messages, to in rig.packets() if to == address_of("ann")]
    assert len(packets) >= 3
    assert {messages[0].node for messages in packets} == {"ann"}


@pytest.mark.parametrize("tcp_ping", [True, False])
def test_a_failed_member_that_only_tcp_reaches_is_joined_again(tcp_ping):
    world = World(tcp_ping=tcp_ping)
    first, second = pool_of(world, "stage", 2)
    world.kill(second)
    world.run(60)
    world.network.cut("udp", lambda *_: True, udp_only=True)

    again = world.restart(second)

    world.run_until(lambda: sees(again, first), 40)


@pytest.mark.parametrize("seed", range(4))
def test_dead_machines_in_the_snapshot_do_not_delay_the_rejoin_by_a_tcp_timeout(seed):
    world = World(seed)
    first, survivor, *dead = pool_of(world, "stage", 8)
    for host in (first, *dead):
        world.kill(host, machine=True)
    world.run(90)  # the survivor stops sending to them

    again = world.restart(first, with_memory=True)

    world.run_until(lambda: sees(again, survivor), 2)
