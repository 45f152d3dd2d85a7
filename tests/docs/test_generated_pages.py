"""The references of settings, routes and commands are those that the code generates."""

import re
import subprocess
import sys
lazy from pathlib import Path

import pytest

from agent.commands import COMMANDS
from agent.commands.support.base import CONNECTION_FLAGS, command_of
from agent.commands.support.reference import REFERENCE as COMMAND_REFERENCE
from agent.config.reference import REFERENCE as SETTINGS_REFERENCE
from agent.http.api.routes import ROUTES
from agent.http.reference import OURS
from agent.http.reference import REFERENCE as ROUTE_REFERENCE
from agent.manual import table
from tests.docs.fixture_methods import REFERENCE as FIXTURE_REFERENCE
from tests.support.pages import ROOT, page, section
lazy from agent.manual import Generated


@pytest.mark.parametrize(
    "reference",
    [SETTINGS_REFERENCE, ROUTE_REFERENCE, COMMAND_REFERENCE, FIXTURE_REFERENCE],
    ids=lambda reference: reference.command.split()[-1],
)
def test_the_page_is_what_its_command_generates(reference: Generated, tmp_path: Path) -> None:
    _python, *arguments, name = reference.command.split()
    current = (ROOT / name).read_text("utf-8")
    copy = tmp_path / "page.md"
    copy.write_text(current.replace(" -->\n", " -->\noutdated\n", 1), "utf-8")

    subprocess.run([sys.executable, *arguments, copy], check=True, timeout=60, cwd=ROOT)

    assert copy.read_text("utf-8") == current, f"run: {reference.command}"


def test_every_route_is_listed() -> None:
    paths, text = {route.path for route in ROUTES}, section("reference/http-api", "Routes")
    first_cells = "".join(re.findall(r"(?m)^\| (.+?) \|", text))

    assert [one for one in paths if not re.search(f"`{re.escape(one)}[`<]", first_cells)] == []
    assert paths >= OURS


@pytest.mark.parametrize("name", COMMANDS)
def test_every_subcommand_and_flag_is_listed(name: str) -> None:
    command, text = command_of(name), section("reference/commands", f"gossip {name}")
    flags = text + section("reference/commands", "Common flags")
    if name in {"agent", "validate"}:
        flags += page("reference/configuration")

    assert [word for word in command.words if word not in text] == []
    listed = set(re.findall(r"`-([\w-]+)", flags))
    assert {one.name for one in command.flags if not one.hidden} - listed == set()
    if any(one in CONNECTION_FLAGS for one in command.flags):
        assert "(#common-flags)" in text


def test_text_in_a_table_does_not_become_markup() -> None:
    row = table(["head"], [["a|b <name> *.hcl $X `<c|d>`"]]).splitlines()[-1]

    assert row == r"| a\|b &lt;name> \*.hcl \$X `<c\|d>` |"
