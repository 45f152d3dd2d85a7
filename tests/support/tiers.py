"""Divides the tests between three commands. Without ``--tier``, pytest runs them all.

    make test            --tier=quick      the files that have no marker of the system tier
    make test-system     --tier=system     the files that have one, such as `slow` or `system`
    make test-searches   --tier=searches   every case of the tests that are marked `search`

A file's text decides, so a tier does not import the files of the others. That matters because each
worker collects for itself.

Of a search, the first two tiers run only the sample that its marker names. With
``@pytest.mark.search(seed=[1, 7])``, those are the cases whose parameter `seed` is 1 or 7. Without
arguments there is no sample, as for a test that judges all the seeds of another.

A test that uses a peer, a browser, root or a namespace fails unless it is marked `system`. It fails
on every machine, so its author notices it, and not a user who lacks these.

PYTEST_DONT_REWRITE: the helpers import this plugin before pytest does.
"""

import os
import re
import sys
from functools import cache
from pathlib import Path

import pytest

from tests.support.loopback_only import OWN_NETWORK

SPECIAL_PROGRAMS = {
    *(
        "chromium",
        "chromium-headless-shell",
        "consul",
        "dig",
        "dnsmasq",
        "etcd",
        "node",
        "tinyproxy",
        "nginx",
        "haproxy",
    ),
    *("prometheus", "prometheus-alertmanager", "promtool", "serf"),
    *("ip", "mount", "nft", "nsenter", "sudo", "unshare"),
}
COMMANDS = {"quick": "make test", "system": "make test-system", "searches": "make test-searches"}
_SYSTEM = {"system", "interop", "as_root"}
"""The last two markers imply the first."""
_IS_LEFT_TO_SEARCHES = pytest.StashKey[bool]()
_running = []
"""The test that is being set up, called or torn down."""


def system_only(what):
    """Fail the current test unless it is marked `system`. `what` names the thing that it needs."""
    if _running and not _is_marked(_running[-1], _SYSTEM) and OWN_NETWORK not in os.environ:
        pytest.fail(f"this test needs {what}, so mark it with pytest.mark.system", pytrace=False)


def _audit(event, arguments):
    """Notice tests that use something special without asking for it first."""
    if event == "subprocess.Popen":
        if (name := Path(os.fsdecode(arguments[0])).name) in SPECIAL_PROGRAMS:
            system_only(f"the program {name}")
    elif event == "ctypes.dlsym" and arguments[1] in {"unshare", "setns"}:
        system_only("a namespace")


def _is_marked(item, names):
    return any(mark.name in names for mark in item.iter_markers())


@cache
def _tiers_of(path):
    """Return the tiers that collect a file."""
    markers = set(re.findall(r"\bpytest\.mark\.(\w+)", path.read_text("utf-8")))
    usual = "system" if markers & {"slow", *_SYSTEM} else "quick"
    return {usual, "searches"} if "search" in markers else {usual}


def _search_marker(item):
    """A marker from another file does not count, or no tier would run the rest of the search."""
    return item.get_closest_marker("search") if "searches" in _tiers_of(item.path) else None


def _is_in_sample(case, sample):
    return bool(sample) and all(case.callspec.params[name] in sample[name] for name in sample)


def _is_in_tier(item, tier):
    if tier not in _tiers_of(item.path):  # the command line has named its file
        return False
    if tier == "searches":
        return _search_marker(item) is not None
    return not item.stash[_IS_LEFT_TO_SEARCHES]


def pytest_addoption(parser):
    parser.addoption("--tier", choices=list(COMMANDS), help="run only the tests of this tier")


def pytest_configure(config):
    config.addinivalue_line("markers", "system: needs a peer, a browser, root or a namespace")
    config.addinivalue_line("markers", "slow: its file costs too much for the quick tier")
    config.addinivalue_line("markers", "search(**sample): CI runs only the cases of the sample")
    config.addinivalue_line(
        "markers", "gathers: uses the results of other tests, so it is not first"
    )
    sys.addaudithook(_audit)


def pytest_ignore_collect(collection_path, config):
    tier = config.getoption("tier")
    if tier and collection_path.match("test_*.py") and tier not in _tiers_of(collection_path):
        return True
    return None


@pytest.hookimpl(wrapper=True)
def pytest_pycollect_makeitem(name):
    """Refuse a sample that names a case which the test lacks, because it would shrink in silence."""
    cases = yield
    if cases and isinstance(cases, list) and (marker := _search_marker(cases[0])):
        for parameter, values in marker.kwargs.items():
            present = [case.callspec.params[parameter] for case in cases]
            if absent := [value for value in values if value not in present]:
                pytest.fail(f"{name} has no {parameter} {absent} for its sample", pytrace=False)
    return cases


@pytest.hookimpl(tryfirst=True)  # before SEED_SHIFT changes the seed
def pytest_itemcollected(item):
    marker = _search_marker(item)
    item.stash[_IS_LEFT_TO_SEARCHES] = bool(marker) and not _is_in_sample(item, marker.kwargs)


def _timeout(item):
    marker = item.get_closest_marker("timeout")
    return marker.args[0] if marker and marker.args else 0


def _is_long(item):
    """A test that gathers is long only if it runs before the others."""
    return _timeout(item) and not item.get_closest_marker("gathers")


def _spread_long_tests(items, workers):
    """Deal out the tests that are marked `timeout`, so that each worker begins with some.

    At the end they would leave workers idle. xdist gives the workers equal, consecutive shares.
    """
    total, long = len(items), sorted(filter(_is_long, items), key=_timeout, reverse=True)
    items[:] = [item for item in items if not _is_long(item)]
    for worker in range(workers):
        start = worker * total // workers
        items[start:start] = long[worker::workers]


@pytest.hookimpl(trylast=True)  # after -k, so that the shares are of the tests that run
def pytest_collection_modifyitems(config, items):
    if tier := config.getoption("tier"):
        config.hook.pytest_deselected(items=[one for one in items if not _is_in_tier(one, tier)])
        items[:] = [item for item in items if _is_in_tier(item, tier)]
    _spread_long_tests(items, int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1")))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    _running.append(item)
    try:
        return (yield)
    finally:
        _running.pop()


def pytest_unconfigure(config):
    """Name the other commands in the last line, below pytest's own summary."""
    reporter, tier = config.pluginmanager.get_plugin("terminalreporter"), config.getoption("tier")
    if reporter and tier and not hasattr(config, "workeroutput"):
        others = (f"`{command}`" for name, command in COMMANDS.items() if name != tier)
        reporter.write_line(f"The other tests run with {' and '.join(others)}.")
