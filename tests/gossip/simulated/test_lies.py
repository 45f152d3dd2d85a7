"""Forged messages stay attributed to their sender after its process ends."""

import random

from gossip.swim.members import Status
from gossip.wire.messages import Dead
from simulations.campaign.checkers import CHECKERS
from simulations.campaign.poison import Poisoner
from simulations.world.watch import Watch
from simulations.world.world import World


def test_s4_leave_forged_by_an_ended_process_violates_no_invariant() -> None:
    watch = Watch(CHECKERS, honest=False)
    world = World(1, watch=watch)
    hosts = [world.add(name) for name in ("one", "two", "three")]
    for host in hosts[1:]:
        world.join(host, hosts[0])
    world.run(3)
    Poisoner(world, hosts[2], random.Random(1), rate=20, until=world.now + 1).start()
    world.run(10)
    world.restart(hosts[2])
    world.kill(hosts[1])

    lie = Dead(2**16, "two", "two").encode()
    world.inject(hosts[0], lie, hosts[2].address)

    record = hosts[0].node.membership.table.get("two")
    assert record is not None
    assert record.status is Status.LEFT
    assert watch.violations == []


def test_s4_unexplained_leave_violates_the_invariant() -> None:
    watch = Watch(CHECKERS)
    world = World(1, watch=watch)
    one, two = world.add("one"), world.add("two")
    world.join(two, one)
    world.run(3)
    world.kill(two)
    record = one.node.membership.table.get("two")
    assert record is not None

    world.inject(one, Dead(record.incarnation, "two", "two").encode())

    assert {violation.invariant for violation in watch.violations} == {"S4"}
