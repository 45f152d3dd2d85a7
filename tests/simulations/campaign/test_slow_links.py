"""In virtual time, a delay with nodes slows the packets between those nodes and the rest."""

from random import Random
from statistics import fmean

import pytest

from simulations.campaign.faults import Faults
from simulations.cluster.virtual import run_virtual
from simulations.plans.effects import check_effects
from simulations.plans.plan import Plan, PlanError
from simulations.world.network import Weather
from simulations.world.world import World

pytestmark = pytest.mark.slow

A, B, C = "node-000", "node-001", "node-002"


def plan_of(*steps, **fields):
    return Plan.parse({"nodes": 3, "seconds": 10, "steps": list(steps), **fields})


def link(nodes, delay=0.25, at=0, **fields):
    return {"at": at, "do": "delay", "nodes": nodes, "delay": delay, **fields}


def world_with(*steps):
    """Return a world without latency of its own, half a second into these steps."""
    world = World(1, weather=Weather(latency=0.0))
    Faults(world, plan_of(*steps), Random(1)).begin()
    world.run_to(world.now + 0.5)
    return world


def delays(world, source, target, count=10):
    """Return the delays of some datagrams and as many segments."""
    hosts = world.hosts[source], world.hosts[target]
    datagrams = [delay for _ in range(count) for delay in world.network.arrivals(*hosts)]
    return datagrams + [world.network.segment_delay(*hosts) for _ in range(count)]


def test_only_packets_between_the_sides_wait_and_without_a_spread():
    world = world_with(link([B, C]))
    assert set(delays(world, A, B) + delays(world, C, A)) == {0.25}
    assert set(delays(world, B, C) + delays(world, A, A)) == {0}


def test_jitter_is_the_mean_of_a_further_delay():
    world = world_with(link(C, jitter=0.1))
    found = delays(world, A, C, 500)
    assert min(found) >= 0.25
    assert fmean(found) == pytest.approx(0.35, abs=0.01)
    assert set(delays(world, A, B)) == {0}


def test_links_add_up_and_end_one_by_one():
    world = world_with(link(C, seconds=1), link(B, 0.5), {"at": 2, "do": "heal"})
    assert set(delays(world, B, C)) == {0.75}
    world.run_to(world.now + 1)
    assert set(delays(world, B, C)) == {0.5}
    assert set(delays(world, A, C)) == {0}
    world.run_to(world.now + 1)
    assert set(delays(world, B, C)) == {0}


def test_a_link_adds_to_a_delay_of_all_packets():
    world = world_with(link(C, 1), {"at": 0, "do": "delay", "delay": 0.1})
    assert all(1.05 <= delay <= 1.15 for delay in delays(world, A, C))
    assert all(0.05 <= delay <= 0.15 for delay in delays(world, A, B))


def test_a_link_waits_for_a_stopped_node_and_follows_it_to_a_new_address():
    steps = (
        {"at": 0, "do": "kill", "nodes": C},
        link(C, at=0.1),
        {"at": 0.2, "do": "restart", "nodes": C, "new_address": True},
    )
    check_effects(plan_of(*steps))
    assert set(delays(world_with(*steps), A, C)) == {0.25}


def test_each_link_counts_its_own_packets():
    plan = plan_of(link(C, seconds=5), link(B, at=1.2345, seconds=1e-6), link(A, 0.01, at=6))
    record = run_virtual(plan, 1)
    assert list(record.failed_steps) == [1]
    assert record.problems == [record.failed_steps[1]]
    assert [record.had_effect(*each) for each in enumerate(plan.steps)] == [True, False, True]
    assert record.packets[0] > record.packets[1] == 0


def test_a_link_around_all_nodes_is_refused():
    with pytest.raises(PlanError, match="leaves all running nodes on one side"):
        check_effects(plan_of(link("all")))


def test_a_link_that_turns_out_to_have_one_side_fails():
    plan = plan_of({"at": 0, "do": "leave", "nodes": C}, link("first:2", at=9))
    (problem,) = run_virtual(plan, 1).problems
    assert "no node is on the other side" in problem
