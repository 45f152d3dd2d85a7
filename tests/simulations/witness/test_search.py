"""The report of each generated plan must equal the witness. Further seeds: see `__main__`."""

import ast
import json
import sys
from collections import Counter
from pathlib import Path

import pytest

from simulations.plans.steps import ACTIONS
from tests.simulations.witness import __main__ as command
from tests.simulations.witness import actions, on_processes
from tests.simulations.witness.draw import draw, has_datacenters
from tests.simulations.witness.history import History
from tests.simulations.witness.search import JUDGES, check, simulate, tap_for
from tests.support.shared import once

pytestmark = pytest.mark.slow

SEEDS = range(105)
PACKAGE = "tests.simulations.witness"
ON_BOTH_ENGINES = {
    "agreement, at once",
    "agreement, later",
    "agreement, none before the next step",
    "claim that turns false at the very end of its throughout",
    "claim, false by construction",
    "claim, true by construction",
    "delivery",
    "delivery, missing",
    "detection",
    "detection, missing",
    "expectation about a node that has not started",
    "expectation on a node that has not started",
    "expectation with one name in two fields",
    "false alarm",
    "false alarm after a pause that ended early",
    "false alarm in a pause",
    "run that fails",
    "run that passes",
    "verdict, met",
    "verdict, no node",
    "verdict, unmet",
    "warning of a short count",
}
WITH_DATACENTERS = {"detection in the WAN pool", "expectation in the WAN pool"}
ENGINES = {
    "gossip.events",
    "gossip.serf.node",
    "gossip.serf.state",
    "simulations.campaign.faults",
    "simulations.cluster.faults",
    "simulations.cluster.virtual_process",
    "simulations.virtual_agent",
    "simulations.world.world",
}
"""The taps attach to these modules, which run the nodes and carry out the steps."""


def findings_of(seed, tmp_path_factory):
    return once(tmp_path_factory, f"witness-{seed}", lambda: check(draw(seed), seed))


def product_imports(module):
    """Return what a module of the witness imports of the product, also through its siblings."""
    found = set()
    path = module.removeprefix(f"{PACKAGE}.").replace(".", "/")
    source = (Path(__file__).parent / f"{path}.py").read_text()
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            found.update(alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module.startswith(f"{PACKAGE}."):
            found |= product_imports(node.module)
        elif isinstance(node, ast.ImportFrom):
            found.add(node.module)
    return {
        name for name in found if name.split(".")[0] not in {*sys.stdlib_module_names, "msgpack"}
    }


@pytest.mark.search(seed=[*range(9), 29, 53, 65])
@pytest.mark.any_seed
@pytest.mark.parametrize("seed", SEEDS)
def test_the_report_equals_the_witness(seed, tmp_path_factory, tally):
    findings = findings_of(seed, tmp_path_factory)

    assert not findings.differences, f"print the plan with: {command.COMMAND} {seed}"
    tally("reports compared with the witness", findings.counts)


@pytest.mark.search
@pytest.mark.gathers
@pytest.mark.timeout(600)
@pytest.mark.parametrize("datacenters", [False, True], ids=["core", "datacenters"])
def test_the_seeds_exercise_each_kind_of_comparison(datacenters, tmp_path_factory):
    counts = Counter()
    for seed in SEEDS:
        if has_datacenters(seed) == datacenters:
            counts += findings_of(seed, tmp_path_factory).counts

    assert set(counts) == ON_BOTH_ENGINES | (WITH_DATACENTERS if datacenters else set())


@pytest.mark.parametrize("seed", [1, 2], ids=["core", "datacenters"])
def test_the_taps_do_not_change_the_run(seed):
    def digest():
        _, output, _ = simulate(draw(seed), seed)
        return json.loads(output)["results"][0]["digest"]

    with tap_for(History(draw(seed))).attached():
        tapped = digest()

    assert tapped == digest()


def test_each_action_is_drawn():
    def actions_in(plans):
        return {step["do"] for plan in plans for step in plan["steps"]}

    on_core = actions_in(draw(seed) for seed in SEEDS if not has_datacenters(seed))
    with_datacenters = actions_in(draw(seed) for seed in SEEDS if has_datacenters(seed))

    assert on_core == ACTIONS.keys() - actions.ONLY_PROCESSES
    assert with_datacenters == on_core - actions.ONLY_CORE
    assert actions_in(plan("folder") for plan in on_processes.PLANS) >= actions.ONLY_PROCESSES


def test_the_judges_share_no_code_with_the_product():
    for module in ("follower", "outcome", *(judge.__module__ for judge in JUDGES)):
        assert not product_imports(module), module


def test_the_taps_import_nothing_that_keeps_or_judges_the_record():
    assert product_imports("core_tap") | product_imports("agent_tap") == ENGINES


def test_the_command_prints_the_plan_of_one_seed(capsys):
    assert command.main(["7"]) == 0
    assert json.loads(capsys.readouterr().out) == draw(7)


def test_the_command_runs_a_range_of_seeds(capsys):
    assert command.main(["0", "0"]) == 0
    assert capsys.readouterr().out.startswith("seed 0: right\n")
