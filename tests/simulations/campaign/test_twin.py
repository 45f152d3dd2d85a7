"""Recording the bundled plans in virtual time."""

lazy from pathlib import Path

import pytest

from simulations.cluster.faults import check
from simulations.cluster.results.agreement import settled
from simulations.cluster.results.figures import figures
from simulations.cluster.results.reach import undelivered
from simulations.cluster.virtual import run_virtual
from simulations.local.agent import FAILED
from simulations.plans.plan import Plan, PlanError
from tests import ROOT

pytestmark = pytest.mark.slow

PLANS = sorted(path.stem for path in (ROOT / "simulations" / "plans").glob("*.toml"))
PLANS = [name for name in PLANS if not Plan.find(name).is_baseline]  # tests/docs/test_papers.py


@pytest.mark.parametrize("name", PLANS)
def test_bundled_plans_are_valid_for_processes_and_converge_in_virtual_time(
    name: str,
) -> None:
    plan = Plan.find(name)
    check(plan)
    if plan.agent_config:  # tests/simulations/cluster/test_agent_config.py runs it
        return

    record = run_virtual(plan, seed=1)

    assert record.problems == []
    assert settled(record)
    assert undelivered(record) == 0
    expectations = {number for number, step in enumerate(plan.steps) if step.has_verdicts}
    assert len(record.deeds) == len(plan.steps) - len(expectations)
    assert {(one.step, one.met) for one in record.verdicts} == {(one, True) for one in expectations}


def test_seed_determines_the_history() -> None:
    plan = Plan.find("kill-and-pause")
    first, again, other = (run_virtual(plan, seed).changes for seed in (1, 1, 2))
    assert first == again
    assert first != other


def test_event_delay_scales_with_the_given_latency() -> None:
    plan = Plan.parse({"nodes": 10, "seconds": 20, "steps": [{"at": at, "do": "fire", "nodes": "random:1"} for at in range(1, 16)]})  # fmt: skip
    fast, slow = (figures([run_virtual(plan, 1, one_way=way)]) for way in (0.001, 0.02))
    assert fast["event at a node, s"] is not None
    assert slow["event at a node, s"] is not None
    assert 10 < slow["event at a node, s"] / fast["event at a node, s"] < 40


def test_partition_fails_only_nodes_on_the_other_side() -> None:
    record = run_virtual(Plan.find("partition-and-heal"), seed=3)
    small = {f"node-{n:03}" for n in range(3)}
    failed = {(by in small, about in small) for _, by, about, status in record.changes if status == FAILED}  # fmt: skip
    assert failed == {(True, False), (False, True)}


def test_a_plan_is_found_by_its_name_or_its_path(tmp_path: Path) -> None:
    assert Plan.find("loss").name == "loss"
    path = tmp_path / "own.toml"
    path.write_text("nodes = 3")
    assert Plan.find(str(path)).nodes == 3
    with pytest.raises(
        PlanError,
        match=r"los is neither a file nor a plan included with gossip-agent; did you mean 'loss'",
    ):
        Plan.find("los")
