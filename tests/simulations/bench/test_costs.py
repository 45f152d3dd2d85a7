"""The figures of a start and of a stalling agent run around real agents."""

import pytest

from simulations.bench.figures import stalled, start
from simulations.bench.lab import Lab

pytestmark = pytest.mark.slow


async def test_every_quantity_of_a_start_is_measured():
    samples = await start.measure(Lab(1, 0.2, 1, print, None), "agent")

    assert all(samples[quantity.key] for quantity in start.FIGURE.quantities)


async def test_a_stalling_agent_is_timed_until_it_announces_the_kill(monkeypatch):
    monkeypatch.setattr(stalled, "LEAD", 1.0)

    samples = await stalled.measure(Lab(3, 0.2, 1, print, None), "agent")

    (seconds,) = samples["announced"]
    assert 1 < seconds < float("inf")
