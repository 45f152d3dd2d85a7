"""The nightly search: from ``EFFORT=T2`` on, each day has seeds that no earlier day has tried."""

from datetime import UTC, date, datetime
from importlib import import_module

import pytest

from tests.support.effort import IS_NIGHTLY

SEARCHES = {
    "applications": ("simulations.selftest.incidents", "-applications"),
    "splits": ("simulations.selftest.incidents", "-kind=split", "-faults=1"),
    "deployments": ("simulations.selftest.deployments",),
    "deployments-retry": ("simulations.selftest.deployments", "-with=retry"),
    "deployments-days": ("simulations.selftest.deployments", "-with=days"),
    "incidents-days": ("simulations.selftest.incidents", "-days", "-faults=2"),
    "datacenters": ("simulations.selftest.datacenters",),
}
SEEDS_PER_DAY = 200
"""Of each search."""


def seed_of(day, number):
    """Return a seed that shows its date: number 7 of 31 January 2027 is 20270131007."""
    return int(f"{day:%Y%m%d}{number:03}")


def search(name, seed):
    module, *flags = SEARCHES[name]
    flags.append(f"-seed={seed}")
    command = f"python -m {module} {' '.join(flags)}"
    print(command)  # also for a run that raises

    status = import_module(f"{module}.__main__").main(flags)

    assert status == 0, f"repeat it with: {command}"


if IS_NIGHTLY:
    # The date is no parameter, because workers that start around midnight must collect the same tests.
    @pytest.mark.slow
    @pytest.mark.parametrize("number", range(SEEDS_PER_DAY))
    @pytest.mark.parametrize("name", SEARCHES)
    def test_no_rule_is_broken_by_a_fresh_seed(name, number):
        search(name, seed_of(datetime.now(UTC).date(), number))


def test_the_seeds_of_a_day_come_after_those_of_the_day_before():
    assert seed_of(date(2026, 12, 31), SEEDS_PER_DAY - 1) < seed_of(date(2027, 1, 1), 0)


@pytest.mark.parametrize("name", SEARCHES)
def test_a_failure_names_the_command_that_repeats_it(name, monkeypatch):
    asked = []

    def fail(self):
        asked.append(self.options.seed)
        return 1

    monkeypatch.setattr("simulations.selftest.search.Search.run", fail)

    with pytest.raises(AssertionError, match=f"python -m {' '.join(SEARCHES[name])} -seed=77"):
        search(name, 77)
    assert asked == [[77]]
