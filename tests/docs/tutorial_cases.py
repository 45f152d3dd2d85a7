"""Types the commands of docs/guide/tutorial.md, and compares their output with the page.

A ``console`` block is typed into the first terminal, and an ``sh`` block into the second. A ``text``
block shows lines of the ``sh`` block before it, or else of the first terminal. Times, IDs,
ports and pids may differ, and ``...`` stands for any text.
"""

import asyncio
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from simulations.local.wait import eventually
from tests.support.no_namespaces import is_supported, without_namespaces
from tests.support.pages import blocks, page, section
from tests.support.processes import has_in_order
from tests.support.terminal import on_a_terminal

pytestmark = pytest.mark.timeout(200)

START = "Start five agents"
ON_THE_AGENTS = ("Fire an event", "Roll out a version", "Break a member")
SPLIT = "Split the pool"
FAULTS = "Run a cluster under faults"
STEP = re.compile(r"(?s)```(sh|console)\n(.*?)```(?:\s*```text\n(.*?)```)?")
VARIES = re.compile(r"[0-9a-f-]{36}|\b\d\d(:\d\d)+|\b\d{5}\b|(?<=pid )\d+|(?<=after )[\d.]+")
CAUSE = re.compile(r"its process ended|Start it again.*")
"""An agent that only hears of the failure may not know these, as the page says."""
READS = ("gossip events", "gossip explain", "gossip history", "gossip members")
"""These are repeated until the news has spread, because the test types faster than a reader."""
ANSWERS = {
    "kill node5": "killed node5",
    "restart node5": "node5 alive",
    "partition node4 node5": "cut node4, node5 off",
    "heal": "healed",
}
"""What the first terminal prints once a typed line has taken effect."""


@pytest.fixture(autouse=True)
def terminal(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)


def shows(output, shown):
    def plain(text):
        return " ".join(VARIES.sub("N", text).split())

    parts = re.split(r"\n|\.\.\.", CAUSE.sub("...", shown))
    return has_in_order(plain(output), map(plain, parts))


async def type_in(commands):
    done = await asyncio.to_thread(
        subprocess.run, ["bash", "-ec", commands], capture_output=True, text=True, timeout=120
    )
    output = done.stdout + done.stderr
    status = re.search(r"# exits with (\d)", commands)
    assert done.returncode == (int(status[1]) if status else 0), commands + output
    return output


async def take_step(commands, shown):
    output = await type_in(commands)
    last = commands.splitlines()[-1]

    async def read_again():
        nonlocal output
        output = await type_in(last)
        return shows(output, shown)

    if last.startswith(READS) and not shows(output, shown):
        await eventually(read_again, within=60, every=1, what=lambda: f"{shown} in {output}")
    assert shows(output, shown), output


async def take_steps(title, first):
    for language, commands, shown in STEP.findall(section("guide/tutorial", title)):
        if language == "sh":
            await take_step(commands, shown)
            continue
        for line in commands.splitlines():
            await first.type(line, ANSWERS[line])


def test_no_section_with_commands_is_left_out():
    titles = (START, *ON_THE_AGENTS, SPLIT, FAULTS)
    covered = "".join(section("guide/tutorial", title) for title in titles)

    assert STEP.findall(covered) == STEP.findall(page("guide/tutorial"))


async def test_the_parts_on_five_agents(tmp_path):
    (install,) = blocks("sh", section("guide/tutorial", START))
    (listed,) = blocks("text", section("guide/tutorial", START))
    notified = blocks("text", section("guide/tutorial", "Break a member"))[-1]
    start = shlex.split(install.splitlines()[-1])  # test_wheel.py covers the installation

    async with on_a_terminal(start, tmp_path) as first:
        printed = first.printed
        await first.shows("Or type a fault here")
        assert shows(printed(), listed), printed()
        assert "node5" in await type_in(re.search(r"gossip inspect .*", printed())[0])
        for title in ON_THE_AGENTS:
            await take_steps(title, first)
        await eventually(lambda: shows(printed(), notified), within=60, what=printed)
        await take_steps(SPLIT, first)
        await first.shows("event postcard")
        assert printed().index("healed") < printed().index("event postcard")


async def test_the_part_on_faults():
    """The page promises that it needs neither root nor namespaces."""
    restricted = without_namespaces() if is_supported() else []
    for _language, commands, shown in STEP.findall(section("guide/tutorial", FAULTS)):
        await take_step(shlex.join([*restricted, "bash", "-ec", commands]), shown)
