"""Divides the tests between ``make test`` (``--tier=quick``) and ``make test-system``.

A test is in the system tier if it is marked `system` or `slow`, or runs on uvloop. So are all
cases but the first of a test that is marked `sampled`. The marker `quick` overrides `slow` and
`sampled`. Without ``--tier``, pytest runs both tiers. The quick tier does not even import a file
that is marked as a whole, because each worker collects for itself.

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
_SYSTEM = {"system", "interop", "as_root"}
"""The last two markers imply the first."""
_COMMANDS = {"quick": "make test", "system": "make test-system"}
_LEFT = pytest.StashKey[str]()
_LEFT_FILES = pytest.StashKey[set]()
_MARKED_FILE = re.compile(
    r"^pytestmark = .*\bpytest\.mark\.(system|interop|as_root|slow)\b", re.MULTILINE
)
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
def _is_system_file(path):
    text = path.read_text("utf-8")
    return bool(_MARKED_FILE.search(text)) and "mark.quick" not in text


def _tier(item):
    if _is_system_file(item.path):  # so that no test can be missing from both tiers
        return "system"
    marks = {mark.name for mark in item.iter_markers()}
    case = getattr(item, "callspec", None)
    if marks & _SYSTEM or (case and "uvloop" in case.id.split("-")):
        return "system"
    is_later_case = case and any(case.indices.values())
    is_costly = "slow" in marks or ("sampled" in marks and is_later_case)
    return "system" if is_costly and "quick" not in marks else "quick"


def pytest_addoption(parser):
    parser.addoption("--tier", choices=list(_COMMANDS), help="run only the tests of this tier")


def pytest_configure(config):
    config.addinivalue_line("markers", "system: needs a peer, a browser, root or a namespace")
    config.addinivalue_line("markers", "slow: takes over 0.15 s of CPU, or waits for seconds")
    config.addinivalue_line("markers", "sampled: only its first case is in the quick tier")
    config.addinivalue_line("markers", "quick: stays in the quick tier, whatever it costs")
    config.addinivalue_line(
        "markers", "gathers: uses the results of other tests, so it is not first"
    )
    config.stash[_LEFT_FILES] = set()
    sys.addaudithook(_audit)


def pytest_ignore_collect(collection_path, config):
    is_candidate = config.getoption("tier") == "quick" and collection_path.match("test_*.py")
    if is_candidate and _is_system_file(collection_path):
        config.stash[_LEFT_FILES].add(collection_path)
        return True
    return None


def _timeout(item):
    marker = item.get_closest_marker("timeout")
    return marker.args[0] if marker and marker.args else 0


def _is_long(item):
    if item.get_closest_marker("gathers"):  # it is long only if it runs before the others
        return False
    return _timeout(item) or item.get_closest_marker("quick")


def _spread_long_tests(items, workers):
    """Deal out the tests that are marked `quick` or `timeout`, so that each worker begins with some.

    At the end they would leave workers idle. xdist gives the workers equal, consecutive shares.
    """
    total, long = len(items), sorted(filter(_is_long, items), key=_timeout, reverse=True)
    items[:] = [item for item in items if not _is_long(item)]
    for worker in range(workers):
        start = worker * total // workers
        items[start:start] = long[worker::workers]


@pytest.hookimpl(trylast=True)  # after -k, so that the count is of the tests that were asked for
def pytest_collection_modifyitems(config, items):
    if tier := config.getoption("tier"):
        left = [item for item in items if _tier(item) != tier]
        items[:] = [item for item in items if _tier(item) == tier]
        config.hook.pytest_deselected(items=left)
        config.stash[_LEFT] = f"{len(left):,} more tests"
        if files := config.stash[_LEFT_FILES]:
            config.stash[_LEFT] += f" and {len(files)} whole files"
        if hasattr(config, "workeroutput"):  # with xdist, only the workers collect
            config.workeroutput["left"] = config.stash[_LEFT]
    _spread_long_tests(items, int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1")))


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node):
    if "left" in getattr(node, "workeroutput", {}):
        node.config.stash[_LEFT] = node.workeroutput["left"]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    _running.append(item)
    try:
        return (yield)
    finally:
        _running.pop()


def pytest_unconfigure(config):
    """Name the other command in the last line, below pytest's own summary."""
    reporter = config.pluginmanager.get_plugin("terminalreporter")
    if reporter and _LEFT in config.stash and not hasattr(config, "workeroutput"):
        other = next(text for tier, text in _COMMANDS.items() if tier != config.getoption("tier"))
        reporter.write_line(f"{config.stash[_LEFT]} are left to `{other}`.")
