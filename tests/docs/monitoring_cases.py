"""Types the commands of docs/guide/monitoring.md at the tutorial's agents, and compares the output.

A ``text`` block right after an ``sh`` block shows lines of its output. Times, durations, ports and
the names of live members may differ, and ``...`` stands for any text.
"""

import asyncio
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from simulations.local.process import Process
from simulations.local.wait import eventually
from tests.docs.steps import another_agent_exported, prepare_terminal
from tests.support.pages import blocks, page, section
from tests.support.processes import has_in_order

pytestmark = pytest.mark.timeout(200)

GUIDE = "guide/monitoring"
STEP = re.compile(r"(?s)```sh\n(.*?)```(?:\s*```text\n(.*?)```)?")
VARIES = re.compile(r"\b\d\d(:\d\d)+|\b\d{5}\b|(\d+ m )?[\d.]+ m?s\b|node[1-4]|\b\d+\.\d+\.\d+ ")
WITNESSED = re.compile(r"is suspected by .*|its process ended( while its.*)?|Start it again.*")
"""Only the member that probed node5 is sure to know these."""
JOINS = re.compile(r"(?m)^.* joined$")
"""The agents join in any order."""
READS = ("gossip top", "gossip explain", "gossip history", "gossip members", "curl")
"""These are repeated until the news has spread, because the test types faster than a reader."""


def shows(output, shown):
    def plain(text):
        return " ".join(VARIES.sub("N ", text).split())

    parts = re.split(r"\n|\.\.\.", JOINS.sub("joined", WITNESSED.sub("...", shown)))
    return has_in_order(plain(output), map(plain, parts))


async def type_in(command):
    return await asyncio.to_thread(
        subprocess.run, ["bash", "-ec", command], capture_output=True, text=True, timeout=60
    )


async def take_step(commands, shown):
    done = await type_in(commands)
    last = commands.splitlines()[-1]

    def is_right():
        return done.returncode == 0 and shows(done.stdout, shown)

    async def read_again():
        nonlocal done
        done = await type_in(last)
        return is_right()

    if last.startswith(READS) and not is_right():
        await eventually(read_again, within=40, every=1, what=lambda: f"{shown} in {done}")
    assert is_right(), done


async def test_every_command(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    notified = blocks("text", section(GUIDE, "Get told of a failure"))[0]
    start = ["gossip", "simulate", "agents", "--keep", ".run"]

    async with (
        another_agent_exported(monkeypatch),
        Process("the first terminal", start, log=tmp_path / "first") as first,
    ):
        printed = first.log.read_text
        await eventually(lambda: "kill -9" in printed(), within=60, what=printed)
        pid = re.search(r"node5 .* pid (\d+)", printed())[1]
        (preparation, _), *steps = STEP.findall(page(GUIDE))
        await prepare_terminal(preparation, monkeypatch)
        for commands, shown in steps:
            if commands.startswith("gossip notify"):
                await eventually(lambda: shows(printed(), notified), within=60, what=printed)
            await take_step(commands.replace("PID", pid), shown)
        assert (tmp_path / ".run/node5/log").exists()
