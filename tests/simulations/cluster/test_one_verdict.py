"""A plan fails if its nodes disagree in the end, or if a fault did nothing. All commands say the same."""

import csv
import json

import pytest

from simulations.__main__ import main
from simulations.cluster import experiment, virtual
from simulations.cluster.results.cases import is_excused, judge
from simulations.cluster.results.outcomes import Verdict
from simulations.cluster.virtual import run_virtual
from simulations.commands import cluster
from simulations.plans.plan import Plan, PlanError
from simulations.reports import plots
from tests.simulations.cluster.test_figures import A, B, C, made_up
from tests.simulations.cluster.test_true_figures import MISSING, SKIPS_AN_EVENT
from tests.simulations.cluster.test_verdicts import junit, plan_data, saved

pytestmark = pytest.mark.slow

ON_THE_OTHERS = {"at": 3, "do": "expect", "nodes": [A, B], "event": "deploy", "within": 2}
BLINK = {"at": 2.0001, "seconds": 0.0001}
FAULTS = {
    "partition": {"do": "partition", "nodes": C},
    "cut": {"do": "cut", "nodes": A, "to": C},
    "loss": {"do": "loss", "rate": 0.9},
    "total loss": {"do": "loss", "rate": 1},
    "delay": {"do": "delay", "delay": 0.01},
    "slow link": {"do": "delay", "nodes": C, "delay": 0.01},
    "duplicate": {"do": "duplicate", "rate": 0.9},
    "reorder": {"do": "reorder", "rate": 0.9},
}


@pytest.fixture(autouse=True)
def _without_plots_or_a_long_wait(monkeypatch):
    monkeypatch.setattr(plots, "available", lambda: False)
    monkeypatch.setattr(virtual, "SETTLE_WITHIN", 15.0)
    monkeypatch.setattr(experiment, "SETTLE_WITHIN", 15.0)


def failures(*steps, **fields):
    plan = Plan.parse(plan_data(*steps, **fields))
    return [case.message for case in judge(plan, run_virtual(plan, 1)) if case.failed]


@pytest.fixture
def failure_of(tmp_path, capsys, monkeypatch):
    """Return a plan's failure, once `run`, `cluster`, their files and a sweep have agreed on it."""
    monkeypatch.setattr(cluster, "check", lambda _plan: None)
    monkeypatch.setattr(cluster, "run_processes", lambda plan, *_, **__: run_virtual(plan, 1))

    def failure_of(*steps, **fields):
        path, out, xml = saved(tmp_path, *steps, **fields), tmp_path / "out", tmp_path / "junit.xml"
        found = []
        for command in ("run", "cluster"):
            status = main([command, path, "--seed", "1", "--out", str(out), "--junit", str(xml)])
            printed, data = capsys.readouterr().out, json.loads((out / "report.json").read_text())
            assert status == len(data["failures"]) == (not data["passed"])
            assert [text for result, text in junit(xml) if result != "passed"] == data["failures"]
            assert all(f"FAILED: {text}" in printed for text in data["failures"])
            found.append("".join(data["failures"]))
        main(["sweep", path, "--seeds", "1", "--no-plots", "--out", str(tmp_path / "sweep")])
        (row,) = csv.DictReader((tmp_path / "sweep/runs.csv").read_text().splitlines())
        assert row["status"] == ("failed" if found[0] else "passed")
        assert found[0] == found[1]
        return found[0]

    return failure_of


def test_a_missing_event_fails_everywhere(failure_of):
    failure = failure_of(*SKIPS_AN_EVENT)

    assert MISSING in failure
    assert 'follow the fire with an "expect" step whose "event" is its name' in failure


def test_the_advised_expectation_allows_the_loss_everywhere(failure_of):
    assert not failure_of(*SKIPS_AN_EVENT, ON_THE_OTHERS)


def test_a_fault_without_a_packet_fails_everywhere(failure_of):
    assert "add allow_no_packets = true to the step" in failure_of(FAULTS["partition"] | BLINK)


def test_the_advised_key_allows_that_everywhere(failure_of, tmp_path):
    assert not failure_of(FAULTS["partition"] | BLINK | {"allow_no_packets": True})

    data = json.loads((tmp_path / "out/report.json").read_text())
    assert data["no_effect"] == ["steps[0] (partition at 2.0001 s) touched no packet"]


def test_a_wrong_view_fails_until_the_plan_is_long_enough(tmp_path, capsys):
    kill = {"at": 1, "do": "kill", "nodes": C, "machine": True}
    settings = {"silence_grace": 60}

    assert main(["run", saved(tmp_path, kill, settings=settings)]) == 1
    advice = f"still showed {C} alive. If the views only need longer, raise the plan's seconds"
    assert advice in capsys.readouterr().out
    assert main(["run", saved(tmp_path, kill, settings=settings, seconds=90)]) == 0


@pytest.mark.parametrize(
    ("change", "is_allowed"),
    [
        ({}, True),
        ({"payload": "v2"}, True),
        ({"at": 1, "within": 5}, True),
        ({"payload": "v1"}, False),
        ({"event": "other"}, False),
        ({"at": 1, "within": 1}, False),
        ({"nodes": [A, C]}, False),  # an earlier event of this name may have met it
    ],
)
def test_an_expectation_decides_only_for_its_own_event(change, is_allowed):
    expect = ON_THE_OTHERS | change
    plan = Plan.parse(plan_data(SKIPS_AN_EVENT[-1] | {"payload": "v2"}, expect))
    record = made_up(A, B, C)
    record.fired("1", "deploy", A, 3.0, 0)
    for node in (A, B):
        record.arrived("1", node, 3.0)
    record.verdicts += [Verdict(1, node, 3.0, 3.0, met=True) for node in expect["nodes"]]

    assert is_excused(plan, record) == is_allowed
    assert any(case.failed for case in judge(plan, record)) != is_allowed


@pytest.mark.parametrize(
    ("fields", "must_agree"),
    [({"joined": True}, True), ({"protocol": "swim"}, False), ({"plain": 1}, False)],
)
def test_only_our_protocol_promises_agreement(fields, must_agree, tmp_path, capsys):
    kill = {"at": 4, "do": "kill", "nodes": C, "machine": True}
    path = saved(tmp_path, kill, settings={"probe_interval": 10, "suspicion_mult": 20}, **fields)

    assert main(["run", path]) == must_agree
    assert ("But views were wrong in the end" in capsys.readouterr().out) != must_agree


@pytest.mark.parametrize("fault", FAULTS.values(), ids=FAULTS)
def test_a_fault_fails_until_it_is_made_longer_or_allowed(fault):
    (failure,) = failures(fault | BLINK)

    assert "it touched no packet, so it tested nothing. Make it longer" in failure
    assert not failures(fault | BLINK | {"seconds": 2.5})
    assert not failures(fault | BLINK | {"allow_no_packets": True})
    assert not failures(fault | BLINK, allow_no_effect=True)


@pytest.mark.parametrize("later", [[], [{"at": 3, "do": "heal"}]], ids=["the end", "a heal"])
def test_a_fault_without_seconds_is_judged_when_it_is_healed(later):
    (failure,) = failures({"at": 1, "do": "loss", "rate": 1e-9}, *later)

    assert "touched no packet" in failure


def test_whole_agents_judge_a_fault_in_the_same_way(tmp_path, capsys):
    path = tmp_path / "plan.json"
    fault = {"do": "partition", "nodes": "dc:west", **BLINK}
    for key, status in (({}, 1), ({"allow_no_packets": True}, 0)):
        plan = {"datacenters": {"east": 1, "west": 1}, "seconds": 3, "steps": [fault | key]}
        path.write_text(json.dumps(plan))

        assert main(["run", str(path)]) == status
        assert ("NO EFFECT" in capsys.readouterr().out) != status


def test_a_drawn_fault_may_touch_no_packet_also_in_the_written_plan(tmp_path, capsys):
    path = saved(tmp_path, nodes=1, seconds=30, chaos={"faults": ["loss", "pause"]})

    assert main(["run", path, "--out", str(tmp_path / "out")]) == 0
    assert "NO EFFECT" in capsys.readouterr().out
    assert main(["run", str(tmp_path / "out/drawn.toml")]) == 0


def test_the_key_is_only_for_network_faults():
    with pytest.raises(PlanError, match="allow_no_packets does not apply to kill"):
        Plan.parse(plan_data({"at": 1, "do": "kill", "nodes": C, "allow_no_packets": True}))
