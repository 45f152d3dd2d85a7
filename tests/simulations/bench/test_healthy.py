"""The figure of a healthy pool runs around real agents; its values are never judged."""

import pytest

from simulations.bench.figures import healthy
from simulations.bench.lab import Lab


@pytest.mark.slow
@pytest.mark.timeout(120)
async def test_a_pool_with_passing_checks_is_measured(monkeypatch):
    monkeypatch.setattr(healthy, "WARM_UP", 0.0)

    samples = await healthy.measure(Lab(2, 0.2, 2, print, None), "agent")

    assert [len(samples[key]) for key in ("cpu", "rss")] == [2, 2]
