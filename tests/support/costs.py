"""With ``--costs``, a run ends with the time of its tests by file and folder, and the idle share.

Wall time includes waiting for a core. CPU time includes the child processes that a test waited for.
A process that serves several tests, such as the browser, counts for the test at whose end it stops.

The last line compares the CPU time of a tier with its budget in ``tests/budgets.toml``. It never
fails a run, because machines differ.
"""

import os
import time
import tomllib
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests import ROOT

BUDGETS = ROOT / "tests" / "budgets.toml"
DEPTH = 3
"""Parts of a folder's path that tell it apart, as in tests/agent/http."""
FILES = 10
"""How many of the costliest files are shown."""
_BEGAN = pytest.StashKey[float]()


def _cpu_seconds():
    return sum(os.times()[:4])  # user and system, of this process and of its children


def _machine_ticks():
    """Return the ticks of all cores since the boot: those that were idle, and all."""
    ticks = [int(word) for word in Path("/proc/stat").read_text().split()[1:9]]
    idle, waiting_for_disk = ticks[3:5]
    return idle + waiting_for_disk, sum(ticks)


@dataclass
class _Cost:
    tests: int = 0
    wall: float = 0.0
    cpu: float = 0.0


def _write_table(reporter, title, costs, rows=None):
    reporter.section(title)
    reporter.write_line(f"{'tests':>6} {'wall, s':>8} {'CPU, s':>8}")
    for name, cost in sorted(costs.items(), key=lambda row: -row[1].cpu)[:rows]:
        reporter.write_line(f"{cost.tests:6} {cost.wall:8.0f} {cost.cpu:8.0f}  {name}")


def _compare_with_budget(tier, seconds):
    budget = tomllib.loads(BUDGETS.read_text())[tier]
    verdict = "OVER" if seconds > budget else "within"
    return (
        f"The tests of the tier {tier} took {seconds:.0f} s of CPU,"
        f" {verdict} the budget of {budget} s in tests/budgets.toml."
    )


class _Costs:
    """Workers attach the CPU time to a test's last report. The main process adds the reports up."""

    def __init__(self):
        self._folders = defaultdict(_Cost)
        self._files = defaultdict(_Cost)
        self._began = time.monotonic()
        self._ticks = _machine_ticks()

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item):
        item.stash[_BEGAN] = _cpu_seconds()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item):
        report = yield
        if report.when == "teardown" and _BEGAN in item.stash:
            report.cpu_seconds = _cpu_seconds() - item.stash[_BEGAN]
        return report

    def pytest_runtest_logreport(self, report):
        file = Path(report.nodeid.partition("::")[0])
        folder = "/".join(file.parent.parts[:DEPTH]) or "."
        for cost in (self._files[file], self._folders[folder]):
            cost.tests += report.when == "teardown"
            cost.wall += report.duration
            cost.cpu += getattr(report, "cpu_seconds", 0.0)

    def pytest_terminal_summary(self, terminalreporter, config):
        write = terminalreporter.write_line
        _write_table(terminalreporter, "costliest files", self._files, FILES)
        _write_table(terminalreporter, "costs by folder", self._folders)
        idle, total = (now - then for now, then in zip(_machine_ticks(), self._ticks, strict=True))
        seconds = time.monotonic() - self._began
        write(f"The machine was idle for {idle / max(total, 1):.0%} of these {seconds:.0f} s.")
        if tier := config.getoption("tier"):
            write(_compare_with_budget(tier, sum(cost.cpu for cost in self._folders.values())))


def pytest_addoption(parser):
    parser.addoption("--costs", action="store_true", help="print wall and CPU time by folder")


def pytest_configure(config):
    if config.getoption("costs"):
        config.pluginmanager.register(_Costs())
