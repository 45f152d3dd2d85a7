"""The manual's published results are what its commands give. `tests.docs.papers` takes them again."""

import json
import re
import shlex
import subprocess
from pathlib import Path

import pytest

from simulations.__main__ import main
from simulations.plans.plan import INCLUDED_PLANS
from tests.docs.papers import (
    FIGURE,
    GUIDE,
    IN_STEP,
    IN_THE_GUIDE,
    LOST,
    OF_THE_LOST,
    command_of,
    estimate,
    figures_in,
    first_suspicion_in_step,
    prepare_the_guides_sweep,
    stored,
    table_of,
    table_of_the_lost_datacenter,
    tables_of_the_guide,
)
from tests.support.pages import commands, page
from tests.support.prerequisites import require_machines
from tests.support.processes import SIMULATE_WITHOUT_PLOTS

OUTDATED = "run `python -m tests.docs.papers`, and update the manual's figures"


@pytest.fixture(autouse=True)
def in_an_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def assert_the_first_seed_is_as_stored(plan, command, capsys):
    assert main([*command, "--seeds=1", "--jobs=1", "--json"]) == 0

    document = json.loads(capsys.readouterr().out)
    figures = figures_in(document, FIGURE[plan])
    found = {values: one["first_seed"] for values, one in figures.items()}
    assert len(found) == len(document["runs"]) > 1
    assert found == pytest.approx({key: stored(plan)[key]["first_seed"] for key in found}), OUTDATED
    assert document["warnings"] == []


def test_the_command_of_the_spread_gives_its_figures_and_its_plot(capsys):
    assert_the_first_seed_is_as_stored("swim-spread", command_of("swim-spread"), capsys)

    assert {"report.html", "event_all_s.png"} <= {path.name for path in Path("spread").iterdir()}


@pytest.mark.parametrize("plan", ["swim-load", "swim-detection", "lifeguard"])
def test_a_command_gives_the_stored_figures_for_its_first_two_values(plan, capsys):
    command = [",".join(word.split(",")[:2]) for word in command_of(plan)]

    assert_the_first_seed_is_as_stored(plan, [*command, "--no-plots"], capsys)


@pytest.mark.parametrize("plan", FIGURE)
def test_the_page_shows_the_stored_figures(plan):
    assert table_of(plan) in page("reference/papers")


def test_the_guides_command_gives_the_stored_figures_for_its_first_two_sizes(tmp_path, capsys):
    command = [word.removesuffix(",1000") for word in prepare_the_guides_sweep(tmp_path)]

    assert main([*command, "--seeds=1", "--jobs=1", "--json", "--no-plots"]) == 0

    document = json.loads(capsys.readouterr().out)
    assert [run["nodes"] for run in document["runs"]] == [10, 100]
    assert document["warnings"] == []
    for run in document["runs"]:
        for figure in IN_THE_GUIDE:
            expected = stored("guide")[figure][str(run["nodes"])]["first_seed"]
            assert run[figure] == pytest.approx(expected), OUTDATED


def test_the_guide_shows_the_stored_figures():
    for table in tables_of_the_guide():
        assert f"\n{table}\n" in GUIDE
    assert f"\n{table_of_the_lost_datacenter()}\n" in LOST


def test_the_sweep_of_the_wan_pool_gives_the_stored_figures_for_its_first_seed(capsys):
    command, _confirming = commands("gossip simulate sweep", LOST)

    assert main([*command[2:], "--seeds=1", "--jobs=1", "--json", "--no-plots"]) == 0

    document = json.loads(capsys.readouterr().out)
    assert [run["status"] for run in document["runs"]] == ["passed"] * 3
    assert document["warnings"] == []
    assert "nodes compute in no time" in Path("lost", "report.html").read_text()
    for figure in OF_THE_LOST:
        for value, found in figures_in(document, figure).items():
            expected = stored("lost-datacenter")[figure][value]["first_seed"]
            assert found["first_seed"] == pytest.approx(expected), OUTDATED


@pytest.mark.system
@pytest.mark.timeout(180)
def test_real_agents_take_the_wan_setting_of_the_confirming_sweep():
    require_machines()
    _virtual, command = commands("gossip simulate sweep", LOST)

    done = subprocess.run(
        [*SIMULATE_WITHOUT_PLOTS, *command[2:], "--seeds=1", "--json", "--no-plots"],
        stdout=subprocess.PIPE, check=True,
    )  # fmt: skip

    runs = json.loads(done.stdout)["runs"]
    assert [(run["on"], run["status"]) for run in runs] == [
        ("virtual", "passed"),
        ("processes", "passed"),
    ]
    # A suspicion lasts six probe intervals. With the default interval, that is 30 s.
    assert all(6 <= run["wan_kill_all_s"] < 30 for run in runs)


@pytest.mark.parametrize("plan", FIGURE)
def test_a_plan_has_the_pages_command_in_its_comment(plan):
    text = (INCLUDED_PLANS / f"{plan}.toml").read_text().replace("\\\n#", "")

    (command,) = re.findall(r"(?m)^# +gossip simulate (.*)", text)

    assert shlex.split(command) == command_of(plan)


@pytest.mark.parametrize(("when", "derived"), [("just before", 1.58), ("just after", 2.58)])
def test_members_that_ping_together_confirm_the_derivation(when, derived):
    figures = stored("in step")[when]
    row = f"| {when} the pings | {derived} | {estimate(figures, 'mean')} |"

    assert first_suspicion_in_step(IN_STEP[when], 1) == pytest.approx(figures["first_seed"])
    assert figures["mean_low"] < derived < figures["mean_high"]
    assert row in page("reference/papers")


def test_the_means_of_the_first_detection_confirm_the_derivation():
    for nodes, figures in stored("swim-detection").items():
        assert figures["mean_low"] < 2 - 1 / int(nodes) < figures["mean_high"]
