"""An `expect` without a payload is about the `fire` of its own second."""

import pytest

from simulations.cluster.virtual import run_virtual
from simulations.plans.plan import Plan

pytestmark = pytest.mark.slow

FIRE = {"do": "fire", "nodes": "first:1", "name": "deploy"}
EXPECT = {"do": "expect", "nodes": "all", "event": "deploy", "within": 3}


def unmet(size, *steps):
    record = run_virtual(Plan.parse({**size, "seconds": 12, "steps": list(steps)}), 1)
    return [verdict.node[-5:] for verdict in record.verdicts if not verdict.met]


@pytest.mark.parametrize("size", [{"nodes": 3}, {"datacenters": {"node": 3}}])
@pytest.mark.parametrize(("at", "lacking"), [(5, ["e-002"]), (5.5, [])])
def test_an_earlier_event_meets_only_an_expectation_of_another_second(size, at, lacking):
    cut = {"at": 4, "do": "partition", "nodes": "last:1", "seconds": 6}

    assert unmet(size, FIRE | {"at": 1}, cut, EXPECT | {"at": at}, FIRE | {"at": 5}) == lacking


@pytest.mark.parametrize(
    "second",
    [{"where": {"zone": "c"}}, {"nodes": "west-000"}, {"datacenter": "west"}],
    ids=["other tags", "a sender elsewhere", "for elsewhere"],
)
def test_a_fire_that_is_not_for_the_node_does_not_count(second):
    tags = {"at": 0, "do": "tags", "nodes": "east-001", "tags": {"zone": "c"}}
    steps = (
        tags,
        FIRE | {"at": 2},
        FIRE | {"at": 5} | second,
        EXPECT | {"at": 5, "nodes": "dc:east"},
    )

    assert unmet({"datacenters": {"east": 2, "west": 1}}, *steps) == []


@pytest.mark.parametrize("size", [{"nodes": 3}, {"datacenters": {"node": 3}}])
def test_a_later_event_meets_the_expectation_of_a_node_that_joins_later(size):
    join = {"at": 3, "do": "join", "nodes": "node-003"}
    expect = EXPECT | {"at": 1, "nodes": "node-003", "within": 10}

    assert unmet(size, FIRE | {"at": 1}, expect, join, FIRE | {"at": 8}) == []
