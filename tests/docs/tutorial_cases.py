"""Types the commands of docs/guide/tutorial.md, and compares their output with the page.

A ``console`` block is typed into the first terminal, and an ``sh`` block into the second. A ``text``
block shows lines of the ``sh`` block before it, or else of the first terminal. Times, IDs,
ports and pids may differ, and ``...`` stands for any text.
"""

import re
import shlex

import pytest

from simulations.local.wait import eventually
from tests.docs.steps import (
    STEP,
    another_agent_exported,
    prepare_terminal,
    shows,
    take_step,
    type_in,
    work_in,
)
from tests.support.no_namespaces import is_supported, without_namespaces
from tests.support.pages import blocks, page, section
from tests.support.terminal import on_a_terminal

pytestmark = pytest.mark.timeout(200)

START = "Start five agents"
ON_THE_AGENTS = ("Fire an event", "Break a member")
FORCE_LEAVE = "Force it to leave"
SPLIT = "Split the pool"
FAULTS = "Run a cluster under faults"
NOTIFIED = "notification: Open in dc1: node5 failed"
ANSWERS = {
    "kill node5": "killed node5",
    "restart node5": "node5 alive",
    "partition node4 node5": "cut node4, node5 off",
    "heal": "healed",
}
"""What the first terminal prints once a typed line has taken effect."""


@pytest.fixture(autouse=True)
async def terminal(tmp_path, monkeypatch):
    work_in(tmp_path, monkeypatch)
    async with another_agent_exported(monkeypatch):
        yield


async def take_steps(title, first):
    for language, commands, shown in STEP.findall(section("guide/tutorial", title)):
        if language == "sh":
            await take_step(commands, shown)
            continue
        for line in commands.splitlines():
            await first.type(line, ANSWERS[line])


async def roll_out_two_versions():
    """Check what the guide to deployments says of the tutorial's agents."""
    assert "`v2-bad` fails on node3" in page("guide/deploy")
    assert "`.run/node3/version`" in page("guide/deploy")
    await take_step(
        "gossip event -where=app=web -batch=2 deploy v2-bad  # exits with 2",
        "batch 1 of 3  node1, node2 handled\n"
        "batch 2 of 3  node3 failed, exit 3: this version does not start; node4 handled\n"
        "Stopped: 3 handled, 1 failed, 1 not started.",
    )
    await take_step(
        "gossip event -where=app=web -batch=2 deploy v2\ncat .run/node3/version",
        "Done: 5 handled.\nv2",
    )


async def test_no_section_with_commands_is_left_out():
    titles = (START, *ON_THE_AGENTS, FORCE_LEAVE, SPLIT, FAULTS)
    covered = "".join(section("guide/tutorial", title) for title in titles)

    assert STEP.findall(covered) == STEP.findall(page("guide/tutorial"))


async def test_the_parts_on_five_agents(tmp_path, monkeypatch):
    command, in_the_second = blocks("sh", section("guide/tutorial", START))
    (listed,) = blocks("text", section("guide/tutorial", START))
    start = shlex.split(command)

    async with on_a_terminal(start, tmp_path) as first:
        printed = first.printed
        await first.shows("Or type a fault here")
        assert shows(printed(), listed), printed()
        assert "node5" in await type_in(re.search(r"\S*gossip inspect .*", printed())[0])
        await prepare_terminal(in_the_second, monkeypatch)
        for title in ON_THE_AGENTS:
            await take_steps(title, first)
        await eventually(lambda: shows(printed(), NOTIFIED), within=60, what=printed)
        await take_steps(FORCE_LEAVE, first)
        await take_steps(SPLIT, first)
        await first.shows("event postcard")
        assert printed().index("healed") < printed().index("event postcard")
        await take_step("gossip members", "alive\n" * 5)
        await roll_out_two_versions()


async def test_the_part_on_faults():
    """The page promises that it needs neither root nor namespaces."""
    restricted = without_namespaces() if is_supported() else []
    for _language, commands, shown in STEP.findall(section("guide/tutorial", FAULTS)):
        await take_step(shlex.join([*restricted, "bash", "-ec", commands]), shown)
