"""``SEED_SHIFT=N`` gives the tests of invariants other seeds. The nightly run sets it from the date.

A test is shifted if it is marked `any_seed` or is in one of `FOLDERS`, unless it is marked
`pinned_seed`. ``-m any_seed`` selects those tests. Their IDs stay the same.

* If the test has a parameter `seed`, only that is shifted. A search's own command therefore repeats
  the run from the seed that the failure shows.
* Otherwise each `World` and `VirtualLoop` that the test creates gets a shifted seed. A test with
  dice of its own calls `shifted`, and needs no marker.

A single assertion that holds only for the chosen seeds begins with ``SHIFT or``, and says why.
Hypothesis takes the shift as its seed.

PYTEST_DONT_REWRITE: the helpers import this plugin before pytest does.
"""

import os
import pkgutil
import shlex
from pathlib import Path

import pytest

__all__ = ["SHIFT", "STRIDE", "shifted"]

VARIABLE = "SEED_SHIFT"
SHIFT = int(os.environ.get(VARIABLE) or 0)
STRIDE = 1_000
"""Two shifts share no seed below this. With the shift 20270131, seed 7 is 20270131007."""
FOLDERS = [
    Path(__file__).parents[1] / "gossip" / name for name in ("simulated", "outages", "short_lives")
]
SIMULATORS = ["simulations.world.world:World", "simulations.virtual:VirtualLoop"]


def shifted(seed):
    """Return the seed that takes the place of this one. Without a shift, that is the same."""
    return SHIFT * STRIDE + seed


def _is_shifted(item):
    return item.get_closest_marker("any_seed") and not item.get_closest_marker("pinned_seed")


def _parameters(item):
    return item.callspec.params if hasattr(item, "callspec") else {}


def _shift_seeds_of(simulator, patch):
    create = simulator.__init__

    def create_shifted(self, seed=1, **options):
        create(self, shifted(seed), **options)

    patch.setattr(simulator, "__init__", create_shifted)


@pytest.hookimpl(tryfirst=True)  # before Hypothesis reads its option
def pytest_configure(config):
    config.addinivalue_line("markers", f"any_seed: holds on every seed, so {VARIABLE} shifts it")
    config.addinivalue_line("markers", "pinned_seed(reason): its seed is part of its story")
    if SHIFT and getattr(config.option, "hypothesis_seed", None) is None:
        config.option.hypothesis_seed = SHIFT


def pytest_report_header():
    return [f"{VARIABLE}={SHIFT}"] if SHIFT else []


def pytest_itemcollected(item):
    is_in_folder = any(item.path.is_relative_to(folder) for folder in FOLDERS)
    if is_in_folder and not item.get_closest_marker("pinned_seed"):
        item.add_marker("any_seed")
    if SHIFT and _is_shifted(item) and "seed" in _parameters(item):
        item.callspec.params["seed"] = shifted(item.callspec.params["seed"])


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    with pytest.MonkeyPatch.context() as patch:
        if SHIFT and _is_shifted(item) and "seed" not in _parameters(item):
            for name in SIMULATORS:
                _shift_seeds_of(pkgutil.resolve_name(name), patch)
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    if SHIFT and report.failed:
        effort = f"EFFORT={os.environ['EFFORT']} " if "EFFORT" in os.environ else ""
        program = ".venv/bin/pytest --timeout=0"
        command = f"{effort}{VARIABLE}={SHIFT} {program} {shlex.quote(item.nodeid)}"
        report.sections.append(("Repeat it with", command))
    return report
