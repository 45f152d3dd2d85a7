"""The nightly search: it runs from ``EFFORT=T2`` on, and each ``SEED_SHIFT`` gives it other seeds."""

from importlib import import_module

import pytest

from tests.agent.incidents.__main__ import main as incidents
from tests.support.effort import IS_NIGHTLY
from tests.support.seeds import STRIDE, shifted

pytestmark = pytest.mark.slow

SEARCHES = {
    "deployments": ("tests.agent.deployments",),
    "deployments-retry": ("tests.agent.deployments", "-with=retry"),
    "deployments-days": ("tests.agent.deployments", "-with=days"),
    "deployments-graces": ("tests.agent.deployments", "-with=graces"),
    "datacenters": ("tests.agent.datacenters",),
    "datacenters-graces": ("tests.agent.datacenters", "-with=graces"),
}
SEEDS_PER_DAY = 200
"""Of each search."""
INCIDENT_SEEDS = 600
"""They are one test, because repeated messages are judged by their rate."""


def search(name, seed):
    module, *flags = SEARCHES[name]
    flags.append(f"-seed={seed}")
    command = f"python -m {module} {' '.join(flags)}"
    print(command)  # also for a run that raises

    status = import_module(f"{module}.__main__").main(flags)

    assert status == 0, f"repeat it with: {command}"


if IS_NIGHTLY:

    @pytest.mark.search
    @pytest.mark.parametrize("number", range(SEEDS_PER_DAY))
    @pytest.mark.parametrize("name", SEARCHES)
    def test_no_rule_is_broken_by_a_fresh_seed(name, number):
        search(name, shifted(number))

    @pytest.mark.search
    def test_fresh_seeds_keep_the_promise_of_notifications():
        status = incidents(["-mix", f"-first={shifted(0)}", f"-seeds={INCIDENT_SEEDS}"])

        assert status == 0, "repeat one with: python -m tests.agent.incidents -mix -seed=N"


def test_the_seeds_of_a_day_come_after_those_of_the_day_before():
    assert max(SEEDS_PER_DAY, INCIDENT_SEEDS) <= STRIDE


@pytest.mark.parametrize("name", SEARCHES)
def test_a_failure_names_the_command_that_repeats_it(name, monkeypatch):
    asked = []

    def fail(self):
        asked.append(self.options.seed)
        return 1

    monkeypatch.setattr("tests.agent.search.Search.run", fail)

    with pytest.raises(AssertionError, match=f"python -m {' '.join(SEARCHES[name])} -seed=77"):
        search(name, 77)
    assert asked == [[77]]
