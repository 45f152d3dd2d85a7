"""Every test belongs to a command. `test_tiers.py` shows that each collected test is in a tier."""

import re
import tomllib
from fnmatch import fnmatch

from tests import ROOT
from tests.support.costs import BUDGETS
from tests.support.tiers import COMMANDS

TESTS = ROOT / "tests"
RUN_AS_A_FOLDER = TESTS / "simulations" / "fixture" / "loop_choice"
"""`test_loop_choice.py` runs every file in there."""


def sources(pattern):
    return {
        path: path.read_text()
        for path in TESTS.rglob(pattern)
        if "node_modules" not in path.parts and not path.is_relative_to(RUN_AS_A_FOLDER)
    }


def is_collected(path, config):
    skipped = config.getini("norecursedirs")
    folders = path.relative_to(TESTS).parts[:-1]
    is_skipped = any(fnmatch(folder, pattern) for folder in folders for pattern in skipped)
    return path.match("test_*.py") and not is_skipped


def test_each_file_with_tests_is_collected_or_run_by_another(pytestconfig):
    files = sources("*.py")
    collected = {path: text for path, text in files.items() if is_collected(path, pytestconfig)}
    runners = "\n".join([*collected.values(), *sources("run.sh").values()])
    named = set(re.findall(r"\b\w+\.py\b", runners))

    forgotten = [
        path
        for path, text in files.items()
        if path not in collected
        and path.name not in named
        and re.search(r"^(async )?def test_", text, re.MULTILINE)
    ]

    assert forgotten == []


def test_each_tier_has_a_command_that_ci_runs_and_a_budget():
    makefile, ci = (ROOT / "Makefile").read_text(), (ROOT / ".ci" / "run").read_text()

    for tier, command in COMMANDS.items():
        target = command.removeprefix("make ")
        assert re.search(rf"^{target}:.*\n(\t.*\n)*\t.* --tier={tier} ", makefile, re.MULTILINE)
        assert re.search(rf"(make |target=){target}\s", ci)
    assert tomllib.loads(BUDGETS.read_text()).keys() == COMMANDS.keys()
