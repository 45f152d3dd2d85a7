"""``gossip completion``: run in bash, and checked for the same words in other shells."""

import json
import re
import shutil
import subprocess
from typing import Any
lazy from pathlib import Path

import pytest

from agent.commands import COMMANDS
from agent.commands.support.base import command_of
from tests.support.prerequisites import require_program

SHELLS = ("bash", "zsh", "fish")
TAB = (
    "source {script}; COMP_WORDS=({words}); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1)); _gossip 2>&1; "
    'printf "%s\\n" "${{COMPREPLY[@]}}"'
)

OFFERS = {
    "bash": r"^ +{name}(?:\|-\*)?\)\n(.*?);;$",
    "zsh": r"^ +{name}(?:\|-\*)?\)\n(.*?);;$",
    "fish": r"'__gossip_in {name}(?: 1)?' ([^\n]*)",
}
"""Finds the parts of a script that complete one command."""
FLAG = {"bash": r"[' ]-([\w-]+)", "zsh": r"'\*?-([\w-]+)=?\[", "fish": r"(?m)^-o ([\w-]+)"}
"""Finds the names of the flags in those parts."""


@pytest.mark.parametrize(
    ("words", "completed"),
    [
        ("gossip cat", ["catalog"]),
        ("gossip keyring -ro", ["-rotate"]),
        ("gossip catalog ''", ["nodes", "services", "datacenters"]),
        ("gossip catalog nodes -de", ["-detailed"]),
        ("gossip leave -tok", ["-token=", "-token-file="]),
        ("gossip event -bat", ["-batch="]),
        ("gossip simulate fu", ["fuzz"]),
        ("gossip services d", ["deregister"]),
        ("gossip agent -data-", ["-data-dir="]),
        ("gossip -dev -data-", ["-data-dir="]),
        ("gossip members x", [""]),
    ],
)
def test_bash_completes_commands_subcommands_and_flags(
    gossip: Any, tmp_path: Path, words: str, completed: list[str]
) -> None:
    require_program("bash")
    script = tmp_path / "gossip.bash"
    script.write_text(gossip("completion", "bash").out)
    found = subprocess.run(
        ["bash", "--norc", "-c", TAB.format(script=script, words=words)],
        capture_output=True,
        text=True,
        timeout=20,
        check=True,
    )
    lines = [line for line in found.stdout.splitlines() if "compopt" not in line]
    assert (lines, found.stderr) == (completed, "")


@pytest.mark.parametrize("shell", SHELLS)
def test_every_shell_knows_every_command_and_flag(gossip: Any, tmp_path: Path, shell: str) -> None:
    script = gossip("completion", shell).out
    for name in COMMANDS:
        command = command_of(name)
        parts = re.findall(OFFERS[shell].format(name=name), script, re.DOTALL | re.MULTILINE)
        offers = "\n".join(parts)
        flags = {flag.name for flag in command.flags if not flag.hidden}
        assert set(re.findall(FLAG[shell], offers)) == flags, name
        assert set(command.words) <= set(re.findall(r"[\w-]+", offers)), name
    assert json.loads(gossip("completion", shell, "-format=json").out)["Script"] + "\n" == script
    if shutil.which(shell):
        (tmp_path / "script").write_text(script)
        subprocess.run([shell, "-n", str(tmp_path / "script")], check=True, timeout=20)


def test_an_unknown_shell_is_refused_with_the_list(gossip: Any) -> None:
    code, out, err = gossip("completion", "tcsh")
    assert (code, out) == (1, "")
    assert err.startswith("expects one of bash, zsh, fish\n")
