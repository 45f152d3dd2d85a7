"""The fast path gives the core's results. `test_joined` and `test_shared` compare whole histories."""

from random import Random

import pytest

from gossip.swim.push_pull import StateExchange
from gossip.wire.body import BodyReader
from simulations.campaign.faults import Faults
from simulations.plans.plan import Plan
from simulations.world import settled
from simulations.world.settled import Settled
from simulations.world.trace import Trace
from simulations.world.world import World
from tests.support import internals

pytestmark = pytest.mark.slow


def pool(**fields):
    world = World(1, trace=Trace())
    Faults(world, Plan.parse({"joined": True, **fields}), Random(1)).begin()
    return world


def exchange(world, dialer, acceptor):
    state_exchange = dialer.node.membership.state_exchange
    dialed = state_exchange.dial(acceptor.address, world.now, join=False)
    world.drain(dialer)
    world.run(0.02)
    return dialed


@pytest.fixture
def parsed(monkeypatch):
    """The pieces that the core's parser gets."""
    pieces, feed = [], BodyReader.feed

    def noting(self, piece):
        pieces.append(piece)
        return feed(self, piece)

    monkeypatch.setattr(BodyReader, "feed", noting)
    return pieces


def test_a_state_with_added_changed_and_removed_members_has_the_cores_bytes():
    steps = [
        {"at": 0, "do": "kill", "nodes": "node-001"},
        {"at": 0, "do": "join", "nodes": "new-b"},
        {"at": 1, "do": "join", "nodes": "new-a"},
        {"at": 1, "do": "tags", "nodes": "last:1", "tags": {"a": "b"}},
        {"at": 19, "do": "leave", "nodes": "node-003"},
    ]
    settings = {"reconnect_timeout": 1, "reap_interval": 1, "gossip_to_the_dead_time": 3}
    world = pool(nodes=6, steps=steps, settings=settings)
    world.run(20)
    node, sent = world.hosts["node-000"].node, []

    node.membership.state_exchange.encode(None, sent.append, join=False, brief=False)

    state = StateExchange.own_state(node.membership.state_exchange, join=False)
    assert [one.name[-1] for one in state.nodes] == list("02345ba")
    assert sent == [state.encode()]
    assert [*node.members.status_ltimes().items()] == [
        (member.info.name, member.status_ltime) for member in node.members
    ]


def test_a_state_that_was_sent_is_not_parsed(parsed):
    world = pool(nodes=12)

    dialed = exchange(world, *world.running()[:2])

    assert (dialed.done, dialed.error, parsed) == (True, None, [])


def test_a_forgotten_state_is_parsed(parsed, monkeypatch):
    monkeypatch.setattr(settled, "MAX_SENT", 0)
    world = pool(nodes=12)

    dialed = exchange(world, *world.running()[:2])

    assert (dialed.done, dialed.error) == (True, None)
    assert parsed


def test_a_state_is_parsed_if_its_end_differs_from_the_senders_latest(parsed, monkeypatch):
    monkeypatch.setattr("simulations.world.network.CHUNK_SIZES", (100,))
    world = pool(nodes=12)
    dialer, acceptor, *_ = world.running()
    state_exchange = dialer.node.membership.state_exchange
    clock, before = dialer.node.query_clock, world.bytes_sent
    dialed = state_exchange.dial(acceptor.address, world.now, join=False)
    clock.witness(40)
    world.drain(dialer)
    world.run_until(lambda: world.bytes_sent > before + 500, 1)

    clock.witness(50)
    state_exchange.encode(None, lambda _data: None, join=False, brief=False)
    world.run(0.02)

    assert (dialed.error, acceptor.node.query_clock.time) == (None, 41)
    assert len(parsed[0]) > 100  # the pieces that had matched


@pytest.mark.parametrize("plain", [0, 1])
def test_events_take_the_cores_ways_while_members_change(plain, monkeypatch):
    steps = [
        {"at": 0, "do": "fire", "nodes": "node-007"},
        {"at": 0.5, "do": "kill", "nodes": "last:1"},
        {"at": 0.5, "do": "leave", "nodes": "node-003"},
        {"at": 0.5, "do": "join", "nodes": "node-004a"},
        {"at": 8, "do": "fire", "nodes": "node-007"},
        {"at": 14, "do": "fire", "nodes": "node-007"},
    ]

    def history():
        world = pool(nodes=14, plain=plain, steps=steps, settings={"gossip_to_the_dead_time": 10})
        world.run(15)
        return world.trace.digest()

    fast = history()
    monkeypatch.setattr(Settled, "speed_up", lambda *_: None)

    assert fast == history()


def test_a_node_takes_back_a_forgotten_member_that_its_peer_has_as_in_the_roster():
    world = pool(nodes=3)
    forgetful, peer, forgotten = world.running()
    node = forgetful.node
    del internals.members_by_name(node.membership.table)[forgotten.name]
    node.members.erase(node.members.get(forgotten.name), world.now)

    exchange(world, forgetful, peer)

    assert node.members.status_ltimes() == peer.node.members.status_ltimes()
