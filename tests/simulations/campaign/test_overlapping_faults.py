"""In virtual time each fault lasts for its own time, and a step that does nothing fails."""

import json
from random import Random

import pytest

from simulations.__main__ import main
from simulations.campaign.faults import Faults
from simulations.cluster.virtual import run_virtual
from simulations.plans.plan import Plan
from simulations.world.world import World

pytestmark = pytest.mark.slow

NODE = "node-001"


def plan_of(*steps):
    return Plan.parse({"nodes": 3, "seconds": 10, "steps": list(steps)})


def states(read, *steps):
    """Return what `read` finds in the middle of each of the first six seconds."""
    world = World(1)
    Faults(world, plan_of(*steps), Random(1)).begin()
    start, found = world.now, []
    for second in range(6):
        world.run_to(start + second + 0.5)
        found.append(read(world))
    return found


def weather(field):
    return lambda world: getattr(world.network.weather, field)


def node(field):
    return lambda world: getattr(world.hosts[NODE], field)


def is_full(world):
    return world.hosts[NODE].disk.full


def is_cut(world):
    return not world.network.reaches(world.hosts[NODE], world.hosts["node-000"])


def link_loss(world):
    loss = world.network.link_loss
    return loss(NODE, "node-000") if loss else 0


FAULTS = {
    "loss": ({"do": "loss", "rate": 0.5}, weather("loss"), 0, 0.5, 0.75),
    "loss to": ({"do": "loss", "rate": 0.5, "nodes": NODE}, node("loss_in"), 0, 0.5, 0.75),
    "link": ({"do": "loss", "rate": 0.5, "nodes": NODE, "to": "node-000"}, link_loss, 0, 0.5, 0.75),
    "duplicate": ({"do": "duplicate", "rate": 0.5}, weather("duplicate"), 0, 0.5, 0.75),
    "reorder": ({"do": "reorder", "rate": 0.5}, weather("reorder"), 0, 0.5, 0.75),
    "delay": ({"do": "delay", "delay": 0.25}, weather("latency"), 0.0005, 0.25, 0.5),
    "slow": ({"do": "slow", "delay": 0.25, "nodes": NODE}, node("slowness"), 0, 0.25, 0.5),
    "disk_full": ({"do": "disk_full", "nodes": NODE}, is_full, False, True, True),
    "cut": ({"do": "cut", "nodes": NODE, "to": "node-000"}, is_cut, False, True, True),
    "partition": ({"do": "partition", "nodes": NODE}, is_cut, False, True, True),
}
each_fault = pytest.mark.parametrize(
    ("step", "read", "none", "one", "two"), FAULTS.values(), ids=FAULTS
)


@each_fault
def test_overlapping_faults_combine(step, read, none, one, two):
    found = states(read, {**step, "at": 1, "seconds": 2}, {**step, "at": 2, "seconds": 3})
    assert found == [none, one, two, one, one, none]


@each_fault
def test_a_fault_may_start_as_another_ends(step, read, none, one, two):
    found = states(read, {**step, "at": 1, "seconds": 2}, {**step, "at": 3, "seconds": 2})
    assert found == [none, one, one, one, one, none]


@each_fault
def test_a_fault_follows_its_node_until_heal(step, read, none, one, two):
    restart = {"at": 2, "do": "restart", "nodes": NODE, "new_address": True}
    found = states(read, {**step, "at": 1}, restart, {"at": 4, "do": "heal"})
    assert found == [none, one, one, one, none, none]


def test_a_lossy_link_makes_tcp_send_again_in_its_direction_only():
    def is_late(world):
        one, other = world.hosts[NODE], world.hosts["node-000"]
        return [world.network.segment_delay(*pair) > 0.1 for pair in ((one, other), (other, one))]

    found = states(is_late, {"at": 1, "do": "loss", "rate": 1, "nodes": NODE, "to": "node-000"})

    assert found[:2] == [[False, False], [True, False]]


def test_heal_ends_poison():
    steps = {"at": 0, "do": "poison", "nodes": NODE}, {"at": 2, "do": "heal"}
    sent = states(lambda world: world.covered["poison_sent"], *steps)
    assert 0 < sent[2] == sent[-1]


@pytest.mark.parametrize(
    ("step", "why"),
    [
        ({"do": "fire", "nodes": NODE}, "'node-001' selects node-001, not running"),
        ({"do": "restart", "nodes": "dead:2"}, "'dead:2' selects only 1"),
        ({"do": "pause", "nodes": "last:3", "seconds": 1}, "'last:3' selects only 2"),
        ({"do": "partition", "nodes": "first:2"}, "no node is on the other side"),
    ],
)
def test_run_fails_and_names_a_step_that_did_less_than_it_says(step, why, tmp_path, capsys):
    # Who is stopped after a leave is not known beforehand, so the plan is not refused.
    leaving = "random:1" if step["do"] == "restart" else NODE
    steps = [{"at": 1, "do": "leave", "nodes": leaving}, {"at": 20, **step}]
    path = tmp_path / "plan.json"
    plan = {"nodes": 3, "seconds": 22, "steps": steps}
    path.write_text(json.dumps(plan))

    assert main(["run", str(path)]) == 1
    assert f"FAILED: steps[1] ({step['do']} at 20 s): {why}" in capsys.readouterr().out

    path.write_text(json.dumps(plan | {"allow_no_effect": True}))
    assert main(["run", str(path)]) == 0


def test_a_node_that_starts_during_a_partition_is_its_other_side():
    kill = {"at": 1, "do": "kill", "nodes": NODE}
    partition = {"at": 2, "do": "partition", "nodes": "first:2"}
    record = run_virtual(plan_of(kill, partition, {"at": 3, "do": "restart", "nodes": NODE}), 1)
    assert record.problems == []


def test_join_revives_a_dead_machine():
    kill = {"at": 1, "do": "kill", "nodes": NODE, "machine": True}
    seen = {"at": 3, "do": "expect", "nodes": NODE, "alive": "all", "within": 5}
    record = run_virtual(plan_of(kill, {"at": 2, "do": "join", "nodes": NODE}, seen), 1)
    assert record.problems == []
    assert [verdict.met for verdict in record.verdicts] == [True]
