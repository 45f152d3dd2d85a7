"""In a plan's virtual time, TCP stalls under a total loss, and goes on soon after it has ended."""

import asyncio
from random import Random

import pytest

from simulations.campaign.faults import Faults
from simulations.cluster.virtual import run_virtual
from simulations.plans.plan import Plan
from simulations.virtual import VirtualLoop
from simulations.world.world import World

pytestmark = pytest.mark.slow

TOTAL = {"do": "loss", "rate": 1}
ONE_WAY = {**TOTAL, "nodes": "node-000", "to": "node-001"}
OTHER_WAY = {**TOTAL, "nodes": "node-001", "to": "node-000"}


@pytest.mark.parametrize(
    "losses",
    [[TOTAL], [ONE_WAY], [OTHER_WAY], [{**TOTAL, "rate": 0.3}, ONE_WAY], [TOTAL, {**TOTAL, "rate": 0.1}]],
    ids=["all", "one way", "other way", "partial and one way", "total and partial"],
)  # fmt: skip
def test_a_join_of_the_core_waits_for_the_end_of_the_loss(losses):
    steps = [{**loss, "at": 1, "seconds": 2} for loss in losses]
    world = World(1)
    Faults(world, Plan.parse({"nodes": 2, "seconds": 10, "steps": steps}), Random(1)).begin()
    world.run(1.5)
    (exchange,) = world.join(world.hosts["node-000"], world.hosts["node-001"])

    world.run(1.4)
    assert not exchange.done
    world.run(2)

    assert (exchange.done, exchange.error) == (True, None)


def test_an_event_crosses_datacenters_after_a_second_of_loss():
    steps = [
        {**TOTAL, "at": 1, "seconds": 1},
        {"at": 1.5, "do": "fire", "nodes": "east-000", "datacenter": "west", "name": "deploy"},
        {"at": 1.5, "do": "expect", "nodes": "dc:west", "event": "deploy", "within": 5},
    ]
    plan = Plan.parse({"datacenters": {"east": 1, "west": 1}, "seconds": 8, "steps": steps})

    record = run_virtual(plan, 1)

    assert [verdict.met for verdict in record.verdicts] == [True]
    assert record.packets[0] > 0


def test_a_loss_in_one_direction_stops_only_that_data_for_as_long_as_it_lasts():
    loop = VirtualLoop()

    async def work():
        accepted = asyncio.Queue()
        with loop.on_machine(loop.machine_called("db")):
            await asyncio.start_server(lambda *ends: accepted.put_nowait(ends), "0.0.0.0", 80)
        with loop.on_machine(loop.machine_called("app")):
            at_app, from_app = await asyncio.open_connection("db", 80)
        at_db, from_db = await accepted.get()
        loop.network.link_loss = lambda source, _target: float(source == "app")
        from_app.write(b"lost\n")
        from_db.write(b"spared\n")

        assert await asyncio.wait_for(at_app.readline(), 0.1) == b"spared\n"
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(at_db.readline(), 120)
        loop.network.link_loss = None
        assert await asyncio.wait_for(at_db.readline(), 3.3) == b"lost\n"
        from_app.close()
        from_db.close()

    with asyncio.Runner(loop_factory=lambda: loop) as runner:
        runner.run(work())
