"""The benchmark behind the manual's table of large plans. Only its smallest size runs here."""

import json

import pytest

from simulations.bench import plan_size
from simulations.bench.page.results import conditions
from simulations.bench.page.rows import TABLES
from tests import ROOT

pytestmark = pytest.mark.slow


def test_the_manual_shows_the_measured_plan():
    plan = plan_size.PLAN.format(seconds=plan_size.SECONDS)

    assert f"```toml\n{plan}```" in (ROOT / "docs/reference/performance.md").read_text("utf-8")


def test_the_figures_are_those_that_the_page_reads(capsys):
    assert plan_size.main(["-n", "100", "-seconds", "2", "-format", "json"]) == 0

    rows = json.loads(capsys.readouterr().out)["figures"]
    found = {f"{row['figure']}.{row['quantity']}": row["samples"]["simulator"] for row in rows}
    assert found.keys() == {row.key for row in TABLES["plans"].rows if "at 100." in row.key}
    assert found["plan at 100.cpu"] > [0]
    assert [10] < found["plan at 100.memory"] < [10_000]  # MiB


def test_a_run_that_fails_gives_no_figure(monkeypatch, capsys):
    monkeypatch.setattr(plan_size, "PLAN", "no plan")

    assert plan_size.main(["-n", "100"]) == 1
    assert capsys.readouterr() == ("", "error: the plan with 100 nodes ended with status 2\n")


def test_the_conditions_of_a_simulation_need_no_peer(monkeypatch):
    monkeypatch.setattr("simulations.bench.page.results.find_peer", pytest.fail)

    assert "serf" not in conditions(quick=False, with_peers=False)
