"""The benchmarks of starts, watchers and small pools measure every quantity that they declare."""

import json
import subprocess
import sys

import pytest

from simulations.bench.figures import FIGURES, restart, small, stalled, watch
from simulations.bench.lab import Lab
from simulations.bench.launch import LAUNCH

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("name", ["start", "restart", "watch"])
async def test_figure(name, monkeypatch):
    monkeypatch.setattr(watch, "LISTED", 2)
    monkeypatch.setattr(restart, "SPIN", ["true"])  # spares the tests that run meanwhile

    samples = await FIGURES[name].measure(Lab(1, 0.2, 1, print, None), "agent")

    assert all(samples[quantity.key] for quantity in FIGURES[name].quantities)


async def test_small_pool(monkeypatch):
    for name, value in {"BURST": 5, "EVENTS_EACH": 1, "REST": 0}.items():
        monkeypatch.setattr(small, name, value)

    samples = await small.measure(Lab(3, 0.2, 1, print, None), "agent")

    assert all(samples[quantity.key] for quantity in small.FIGURE.quantities)


def test_launch():
    flags = ["-n=2", "-rounds=1", "-systems=agent", "-format=json"]

    output = subprocess.check_output([sys.executable, "-m", "simulations.bench.launch", *flags])

    measured = [row["quantity"] for row in json.loads(output)["figures"] if row["median"]["agent"]]
    assert measured == [quantity.key for quantity in LAUNCH.quantities]


@pytest.mark.slow
async def test_a_stalling_agent_is_timed_until_it_announces_the_kill(monkeypatch):
    monkeypatch.setattr(stalled, "LEAD", 1.0)

    samples = await stalled.measure(Lab(3, 0.2, 1, print, None), "agent")

    (seconds,) = samples["announced"]
    assert 1 < seconds < float("inf")
