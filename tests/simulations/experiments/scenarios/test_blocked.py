"""Nodes whose messages are held up."""

from typing import Any

import pytest

from gossip.events import UserEvent
from simulations.experiments.scenarios.support.blocked import BlockedWorld
from simulations.world.chains import NOTHING
from simulations.world.world import MAX_BACKLOG
from tests.support import internals

pytestmark = pytest.mark.slow


def pool(size: int = 6, **options: Any) -> BlockedWorld:
    world = BlockedWorld(size, 1, **options)
    world.run(3)
    return world


def test_block_delays_outgoing_packets_until_it_ends() -> None:
    world = pool()
    blocked, *others = world.hosts.values()
    world.block(blocked, 2.0)

    world.fire(blocked, "deploy")
    world.run(1.9)
    before = [len(host.told(UserEvent)) for host in others]
    world.run(0.2)

    assert before == [0] * 5
    assert [len(host.told(UserEvent)) for host in others] == [1] * 5


def test_block_delays_incoming_packets_until_it_ends() -> None:
    world = pool()
    blocked, other, *_ = world.hosts.values()
    world.block(blocked, 2.0)

    world.fire(other, "deploy")
    world.run(1.9)
    before = len(blocked.told(UserEvent))
    world.run(0.2)

    assert (before, len(blocked.told(UserEvent))) == (0, 1)


def test_the_timers_of_a_blocked_node_run_and_accuse_others() -> None:
    world = pool()
    blocked = next(iter(world.hosts.values()))

    world.block(blocked, 5.0)
    world.run(4.9)

    assert blocked.node.stats["probes_failed"] >= 1
    assert blocked.node.stats["suspected"] >= 1
    assert blocked.node.stats["stalls"] == 0


def test_streams_of_a_blocked_node_wait_too() -> None:
    world = pool()
    blocked, other, *_ = world.hosts.values()
    world.block(blocked, 3.0)

    outward = world.join(blocked, other)[0]
    inward = world.join(other, blocked)[0]
    world.run(2.9)
    before = outward.done, inward.done
    world.run(1.0)

    assert before == (False, False)
    assert outward.done
    assert inward.done
    assert outward.error is inward.error is None


def test_a_blocked_node_keeps_a_bounded_backlog() -> None:
    world = pool()
    blocked, other, *_ = world.hosts.values()
    world.block(blocked, 1.0)

    for _ in range(MAX_BACKLOG + 10):
        internals.arrive(world)(blocked.address, b"", other, NOTHING)
    overflowed = world.covered["packets_overflowed"]
    world.run(1.1)
    before = world.covered["packets_overflowed"]
    world.block(blocked, 1.0)
    internals.arrive(world)(blocked.address, b"", other, NOTHING)

    assert overflowed == 10
    assert world.covered["packets_overflowed"] == before, "the backlog was read meanwhile"
