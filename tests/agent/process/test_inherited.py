"""As PID 1, the agent reaps the processes that its checks leave behind."""

import subprocess
import sys

import pytest

from tests.support.pages import ROOT
from tests.support.prerequisites import require_process_namespace

LEAVES_CHILDREN = """
import asyncio, os, pathlib
from agent.process.captured import Tail
from gossip.system.inherited import reap_inherited
from agent.process.programs import run_program

def children():
    found = []
    for path in pathlib.Path("/proc").glob("[0-9]*/stat"):
        try:
            state, parent = path.read_text().rpartition(")")[2].split()[:2]
        except OSError:
            continue
        if parent == "1":
            found.append(state)
    return found

async def main():
    assert os.getpid() == 1
    reap_inherited()
    script = ["sh", "-c", "sleep 0.05 >/dev/null 2>&1 & (setsid sleep 0.05 >/dev/null 2>&1 &) ; exit 3"]
    codes = await asyncio.gather(*(run_program(script, Tail()) for _ in range(8)))
    assert codes == [3] * 8, codes
    async with asyncio.timeout(20):
        while children():
            await asyncio.sleep(0.01)

asyncio.run(main())
"""


@pytest.mark.system
def test_process_1_leaves_no_zombies() -> None:
    inside = require_process_namespace()
    done = subprocess.run(
        [*inside, sys.executable, "-c", LEAVES_CHILDREN],
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert (done.returncode, done.stderr) == (0, "")
