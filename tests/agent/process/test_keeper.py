"""A handler and its daemons can write on without their agent."""

import asyncio
import os
import signal
from contextlib import closing, suppress
from pathlib import Path

import pytest

from agent.process import keeper as keeper_module
from agent.process.captured import Tail
from agent.process.keeper import Keeper
from agent.process.programs import run_program
from tests.support.agent_process import client, started
from tests.support.agents import eventually
from tests.support.processes import pid_in

pytestmark = pytest.mark.slow

FLOOD = "head -c 300000 /dev/zero && head -c 300000 /dev/zero >&2 && touch done"
"""It fills both pipes several times."""


@pytest.fixture(autouse=True)
def _folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    os.mkfifo("gate")


@pytest.fixture
def keeper():
    with closing(Keeper()) as keeper:
        yield keeper


async def run(keeper, command):
    output, errors = Tail(), Tail()
    assert await run_program(["sh", "-c", command], output, errors=errors, keeper=keeper) == 0
    return output.text(), errors.text()


async def floods():
    await asyncio.to_thread(Path("gate").write_text, "\n")
    await eventually(Path("done").exists)


def shells():
    found = set()
    for children in Path("/proc/self/task").glob("*/children"):
        with suppress(OSError):  # the thread has just ended
            if (children.parent / "comm").read_text() == "keeper\n":
                found.update(map(int, children.read_text().split()))
    return found


@pytest.mark.parametrize("earlier_runs", [0, 1])
async def test_a_handler_outlives_its_killed_agent_whatever_it_prints(tmp_path, earlier_runs):
    script = f"grep -q last || exit 0; echo $$ >pid; read x <gate; {FLOOD}"
    with started(*client(tmp_path, f"-event-handler=user={script}")) as agent:
        agent.until("HTTP: ")
        for payload in [b"first"] * earlier_runs + [b"last"]:
            agent.get("/v1/event/fire/deploy", "PUT", payload)
        await pid_in(tmp_path / "pid")
        agent.end(signal.SIGKILL)

    await floods()


async def test_runs_share_one_shell_but_no_output_and_the_shell_is_reaped(keeper):
    before = shells()
    assert await run(keeper, "echo a >&2") == ("a\n", "a\n")
    (shell,) = shells() - before
    assert await run(keeper, "echo b") == ("b\n", "")
    assert shells() - before == {shell}

    keeper.close()
    await eventually(lambda: not Path(f"/proc/{shell}").exists())


async def test_a_killed_shell_is_replaced(keeper):
    before = shells()
    await run(keeper, "true")
    (shell,) = shells() - before
    os.kill(shell, signal.SIGKILL)

    async with asyncio.timeout(30):
        while not shells() - before - {shell}:
            assert await run(keeper, "echo a") == ("a\n", "")


@pytest.mark.parametrize("has_proc", [True, False])
async def test_the_output_of_a_daemon_reaches_no_later_run(keeper, monkeypatch, caplog, has_proc):
    def fail(*_):
        raise FileNotFoundError

    if not has_proc:
        monkeypatch.setattr(keeper_module, "_open_again", fail)
    await run(keeper, f"(read x <gate; {FLOOD}) &")

    assert await run(keeper, "echo >gate; until [ -e done ]; do sleep 0.02; done") == ("", "")
    assert not caplog.records


async def test_a_handler_runs_with_a_warning_if_no_shell_starts(keeper, monkeypatch, caplog):
    def fail(_start):
        raise BlockingIOError("no process is left")

    monkeypatch.setattr(keeper_module, "start_known", fail)

    assert await run(keeper, "echo a") == ("a\n", "")
    assert "cannot start the shell" in caplog.text
