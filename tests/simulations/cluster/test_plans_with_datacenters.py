"""Plans with datacenters on real agents."""

import json
import subprocess

import pytest

from tests import ROOT
from tests.support.prerequisites import require_machines, require_tun
from tests.support.processes import SIMULATE_WITHOUT_PLOTS

FAST = {"probe_interval": 0.5, "probe_timeout": 0.25, "suspicion_mult": 2}
WITHIN = 30


def run(folder, plan):
    """Run the command, and return its exit status, its JSON and its Markdown report."""
    if isinstance(plan, dict):
        path = folder / "plan.json"
        path.write_text(json.dumps({"settings": FAST, **plan}))
        plan = str(path)
    command = [*SIMULATE_WITHOUT_PLOTS, "cluster", plan, "--json", "--out", str(folder)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.stdout, done.stderr
    return done.returncode, json.loads(done.stdout), (folder / "report.md").read_text()


def step(at, do, nodes, **fields):
    return {"at": at, "do": do, "nodes": nodes, **fields}


def nodes_of(report, number):
    return [verdict["node"] for verdict in report["expectations"] if verdict["step"] == number]


def test_each_datacenter_has_its_own_members_events_and_seeds(tmp_path):
    own_seeds = 'test "$GOSSIP_DATACENTER $(echo $GOSSIP_SEEDS | tr , " " | wc -w)" = "west 2"'
    steps = [
        step(0, "run", "dc:west", command=["sh", "-c", own_seeds]),
        step(0, "expect", "all", alive="all", pool="wan"),
        step(0, "fire", "east-001", datacenter="west", name="far"),
        step(0, "fire", "dc:east", name="near"),
        step(1, "kill", "east-001"),
        step(1, "expect", "all", failed="dead:1", within=WITHIN),
        step(1.5, "expect", "dc:east", event="near", within=WITHIN),
        step(2, "join", "west-005"),
    ]
    plan = {"datacenters": {"east": 2, "west": 2}, "seconds": 2, "steps": steps}

    status, report, _ = run(tmp_path, plan)

    assert (status, report["failures"]) == (0, [])
    assert nodes_of(report, 1) == ["east-000", "west-000"]
    assert nodes_of(report, 5) == nodes_of(report, 6) == ["east-000"]
    assert report["pools"]["west"]["members"] == ["west-000", "west-001", "west-005"]
    assert sorted(report["crossings"][0]["reached"])[:2] == ["west-000", "west-001"]


def test_an_expectation_that_no_running_node_can_judge_is_unmet(tmp_path):
    steps = [
        step(0, "expect", "first:1", alive="dc:west"),
        step(0.1, "kill", "dc:west"),
        step(0.5, "expect", "east-000,west-000", alive="all"),
        step(1, "restart", "dc:west"),
    ]
    plan = {"datacenters": {"east": 1, "west": 1}, "seconds": 1, "steps": steps}

    _, report, _ = run(tmp_path, plan)

    assert [verdict["why"] for verdict in report["expectations"]] == [
        "no selected node is in the datacenter of west-000",
        "",
        "is not running",
    ]


@pytest.mark.system
def test_a_new_node_shares_the_cut_of_its_datacenter_and_a_fire_across_it_fails(tmp_path):
    require_machines()
    steps = [
        step(0, "partition", "dc:west"),
        step(0.5, "join", "west-001"),
        step(1, "expect", "west-000", alive="west-001", within=WITHIN),
        step(1, "fire", "east-000", datacenter="west"),
    ]
    plan = {"datacenters": {"east": 1, "west": 1}, "seconds": 2, "steps": steps}

    status, report, text = run(tmp_path, plan)

    assert status == 1
    assert [verdict["met"] for verdict in report["expectations"]] == [True]
    [problem] = report["problems"]
    assert "east-000 could not confirm the event for west" in problem
    assert "the fire FAILED after" in text


@pytest.mark.system
@pytest.mark.timeout(180)  # the plan lasts 115 s
def test_the_bundled_plan_crosses_a_slow_link_and_repairs_a_cut(tmp_path):
    require_machines()
    require_tun()

    status, report, text = run(tmp_path, "two-datacenters")

    assert (status, report["failures"]) == (0, [])
    assert [min(one["reached"].values()) > 0.04 for one in report["crossings"]] == [True, True]
    assert report["pools"]["WAN"]["running members said failed"] >= 2
    assert "## Events between datacenters" in text
    assert "--nodes" not in text
