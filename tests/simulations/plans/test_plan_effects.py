"""Steps that are certain to have no effect are refused, and no others."""

import json
import random

import pytest

from simulations.__main__ import main
from simulations.campaign.campaign import plan_of
from simulations.plans.effects import check_effects
from simulations.plans.plan import NoEffectError, Plan, select
from tests import ROOT


def do(action, nodes, at=1, **fields):
    return {"at": at, "do": action, "nodes": nodes, **fields}


def plan(*steps):
    return Plan.parse({"nodes": 3, "seconds": 9, "steps": list(steps)})


@pytest.mark.parametrize("command", ["cluster", "run"])
@pytest.mark.parametrize(
    ("steps", "why"),
    [
        ([do("partition", "all")], "all running nodes on one side"),
        ([do("partition", "last:3")], "all running nodes on one side"),
        ([do("kill", "last:9")], "can select at most 3"),
        ([do("kill", "last:1"), do("partition", "first:2")], "all running nodes on one side"),
        ([do("kill", "random:1"), do("partition", "all")], "all running nodes on one side"),
        ([do("kill", "last:1"), do("partition", "dead:1")], "all running nodes on one side"),
        ([do("kill", "last:1", at=2), do("restart", "dead:1")], "no node is stopped"),
        ([do("kill", "last:1"), do("restart", "dead:1"), do("restart", "dead:1")], "no node is stopped"),
        ([do("kill", "last:1"), do("fire", "node-002")], "selects no running node"),
        ([do("kill", "random:1"), do("pause", "dead:1", seconds=1)], "selects no running node"),
        ([do("kill", "all"), do("fire", "first:1")], "none is running"),
        ([do("join", "web", at=2), do("kill", "web")], "has not joined yet"),
        ([do("cut", "first:1", to="dead:1")], "to = 'dead:1' selects no node"),
        ([do("expect", "all", failed="dead:1")], "failed = 'dead:1' selects no node"),
        ([do("kill", "node-7")], "'node-7' is unknown"),
        ([do("kill", "all", at="1m")], "after the plan's end"),
    ],
)  # fmt: skip
def test_a_step_without_effect_is_refused_with_status_1(command, steps, why, tmp_path, capsys):
    steps = [*steps[:-1], steps[-1] | {"label": "the culprit"}]
    (path := tmp_path / "plan.json").write_text(
        json.dumps({"nodes": 3, "seconds": 9, "steps": steps})
    )

    assert main([command, str(path), "--out", str(tmp_path / "out")]) == 1

    said, errors = capsys.readouterr()
    assert "the culprit" in errors
    assert why in errors
    assert not said
    assert not (tmp_path / "out").exists()


@pytest.mark.parametrize(
    "steps",
    [
        [do("kill", "random:1"), do("fire", "node-002"), do("restart", "dead:1")],
        [do("leave", "last:1"), do("kill", "node-002"), do("restart", "dead:1")],
        [do("kill", "last:1"), do("partition", "all"), do("restart", "dead:1", at=5)],
        [do("partition", "all"), do("join", "web", at=5)],
        [do("kill", "last:1"), do("disk_damage", "dead:1"), do("force_leave", "all", to="dead:1")],
        [do("kill", "last:1"), do("join", "node-002"), do("fire", "node-002")],
    ],
)
def test_a_step_that_may_have_an_effect_is_accepted(steps):
    check_effects(plan(*steps))


def test_no_plan_is_refused_whose_steps_all_changed_something_in_one_run():
    rng = random.Random(1)
    selectors = ["all", "node-001", "node-000,node-002", "first:1", "last:2", "random:1", "dead:1"]
    for _ in range(300):
        runs, steps = dict.fromkeys(plan().names, True), []
        for _ in range(8):
            action, selector = rng.choice(["kill", "restart"]), rng.choice(selectors)
            groups = ([name for name in runs if runs[name] is up] for up in (True, False))
            chosen = select(selector, *groups, rng)
            enough = len(chosen) >= int(selector.partition(":")[2] or 1)
            if enough and any(runs[name] or action == "restart" for name in chosen):
                runs |= dict.fromkeys(chosen, action == "restart")
                steps.append(do(action, selector))
        check_effects(plan(*steps))


def test_included_plans_and_examples_are_accepted():
    paths = [*ROOT.glob("simulations/plans/*.toml"), *ROOT.glob("docs/examples/*/plan.toml")]

    assert len(paths) >= 7
    for path in paths:
        check_effects(Plan.load(path))


def test_the_file_of_a_random_plan_may_have_steps_without_effect():
    files = [json.loads(plan_of(seed, 3.0)[0].to_json()) for seed in range(20)]
    for data in files:
        check_effects(Plan.parse(data))

    with pytest.raises(NoEffectError):
        [check_effects(Plan.parse(data | {"allow_no_effect": False})) for data in files]
