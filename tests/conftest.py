"""The whole suite's Hypothesis profile, its ports, its network guard and its skips."""

import gc
import os
import shutil

import pytest
from hypothesis import HealthCheck, settings

from simulations.local.ports import Ports
from tests.support.forbidden import forbid  # noqa: F401
from tests.support.held_ports import chosen_ports_are_held  # noqa: F401
from tests.support.loopback_only import OWN_NETWORK, loopback_guard, loopback_only  # noqa: F401
from tests.support.loops import pytest_generate_tests  # noqa: F401
from tests.support.prerequisites import can_give_files_away
from tests.support.seeds import SHIFT
from tests.support.signals import children_receive_signals  # noqa: F401

pytest_plugins = [
    "tests.support.shell",
    "tests.support.tiers",
    "tests.support.costs",
    "tests.support.eager_tasks",
    "tests.support.tallies",
    "tests.support.seeds",
]

REQUIRED = os.environ.get("INTEROP") == "required"
GARBAGE = 10_000
"""New objects between garbage collections. With Python's 700, they take 6 % of the tests' time."""

# The deadline and this check measure real time, so they fail at random on a busy machine.
settings.register_profile(
    "busy",
    settings(),
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
    derandomize=settings().derandomize and not SHIFT,  # on in CI, where it would override the shift
)
settings.load_profile("busy")


@pytest.fixture
def ports():
    """Ports reserved for the test. One that the system chose may be gone before a restart."""
    with Ports() as leased:
        yield leased


@pytest.fixture(autouse=True)
def etcd_logs_are_removed(request):
    """Each etcd reserves 128 MB for its log, and pytest keeps all folders. CI has them in memory."""
    may_run_etcd = request.node.get_closest_marker("system") and "tmp_path" in request.fixturenames
    folder = request.getfixturevalue("tmp_path") if may_run_etcd else None
    yield
    if folder is not None:
        for path, _, _ in os.walk(folder):
            if path.endswith("/member/wal"):
                shutil.rmtree(path, ignore_errors=True)


@pytest.fixture(scope="session", autouse=True)
def children_start_quickly():
    """Spare child processes steps that no test needs. Each takes a quarter of a second or more."""
    with pytest.MonkeyPatch.context() as patch:
        # Importing aiohttp parses the system's CA file twice. Tests bring their own authorities.
        patch.setenv("SSL_CERT_FILE", os.devnull)
        # This plugin imports all of Hypothesis at the end of every run.
        patch.setenv("PYTEST_ADDOPTS", "-p no:hypothesispytest", prepend=" ")
        # This one imports all of Schemathesis at the start.
        patch.setenv("PYTEST_ADDOPTS", "-p no:schemathesis", prepend=" ")
        yield


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Nearly all that is made here stays, so looking for garbage would waste a sixth of the time."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.enable()


def pytest_collection_finish():
    """Walking the collected tests would stop the agents of a test for longer than their timeouts."""
    gc.collect()
    gc.freeze()
    gc.set_threshold(GARBAGE)


def pytest_runtest_logstart():
    """Run a full collection that is nearly due now, rather than among the next test's agents.

    A large simulation leaves millions of objects. Freeing them on a busy machine can take longer
    than an agent waits for a connection.
    """
    if gc.get_count()[2] >= gc.get_threshold()[2] - 2:
        gc.collect()


def pytest_runtest_setup(item):
    """Cases change interfaces and routes, so they must not run in the machine's own network."""
    if item.path.name.endswith("_cases.py") and OWN_NETWORK not in os.environ:
        pytest.skip("needs a network namespace: run the test that names this file")
    if _lacks_root(item):
        pytest.skip("only root can give files to other users")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    """Root's tests are the one exception to INTEROP=required, as root cannot be installed."""
    report = yield
    return report if _lacks_root(item) else _forbid_skip(report)


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report():
    return _forbid_skip((yield))


def _lacks_root(item):
    return item.get_closest_marker("as_root") is not None and not can_give_files_away()


def _forbid_skip(report):
    """Turn a skip into a failure if INTEROP=required."""
    if REQUIRED and report.skipped and not hasattr(report, "wasxfail"):
        _, _, reason = report.longrepr
        report.outcome, report.longrepr = "failed", f"INTEROP=required allows no skip. {reason}"
    return report
