"""The crowd's benchmark runs around a real agent; times are never judged."""

import json
import subprocess

import pytest

from agent.monitoring.conclusions import MAX_NAMED
from simulations.bench.crowd.__main__ import parse
from simulations.bench.crowd.figures import FIGURES
from simulations.local.python import python_module
from tests.support.prerequisites import require_namespaces


def crowd(*arguments):
    command = [*python_module("simulations.bench.crowd"), "-n", "100", *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=200, check=False)


@pytest.mark.system
@pytest.mark.timeout(240)
def test_every_quantity_is_measured_of_our_agent():
    require_namespaces()
    result = crowd("-systems", "agent", "-failed", "0.1", "-format", "json")

    assert result.returncode == 0, result.stderr
    assert "Traceback" not in result.stderr, "the crowd must understand all that the agent sends"
    rows = json.loads(result.stdout)["figures"]
    assert {(r["figure"], r["quantity"]) for r in rows if r["samples"]["agent"]} == {
        (f"{name} at 100", quantity.key)
        for name, figure in FIGURES.items()
        for quantity in figure.quantities
        if quantity.key != "share"  # needs Consul
    }


@pytest.mark.system
@pytest.mark.timeout(240)
def test_an_unhealthy_crowd_is_one_message_and_few_members_are_asked():
    require_namespaces()
    result = crowd("-n", "50", "-systems", "agent", "-figures", "unhealthy", "-format", "json")

    assert result.returncode == 0, result.stderr
    ours = {row["quantity"]: row["median"]["agent"] for row in json.loads(result.stdout)["figures"]}
    assert ours["messages"] == 1
    assert MAX_NAMED <= ours["requests"] <= 2 * MAX_NAMED  # at most once for each receiver


@pytest.mark.parametrize(
    "arguments",
    ["-n 5", "-n 100,x", "-figures other", "-churn", "-keep -n 100,200", "-rounds 0", "-failed 1"],
)
def test_bad_usage_is_refused(arguments):
    with pytest.raises(SystemExit, match="2"):
        parse(arguments.split())
