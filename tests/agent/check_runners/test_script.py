"""Checks that run programs."""

import asyncio
import os
import sys
from collections import Counter
lazy from pathlib import Path

import pytest

from agent.check_runners.periodic import Result
from agent.check_runners.script import run_script
from agent.model.entries import Status
from agent.process.programs import Leftovers
from tests.support.agents import eventually
from tests.support.processes import is_alive, pid_in

pytestmark = pytest.mark.slow

LONG = 60.0


async def shell(text: str, within: float = LONG) -> Result:
    return await run_script(["sh", "-c", text], within, Counter())


@pytest.mark.parametrize(
    ("code", "status"),
    [(0, Status.PASSING), (1, Status.WARNING), (2, Status.CRITICAL), (255, Status.CRITICAL)],
)
async def test_the_exit_code_is_the_status(code: int, status: Status) -> None:
    assert (await shell(f"exit {code}")).status is status


async def test_a_program_that_a_signal_ends_is_critical() -> None:
    assert (await shell("kill -9 $$")).status is Status.CRITICAL


async def test_stdout_and_stderr_are_combined() -> None:
    assert await shell("echo out; echo err >&2") == Result(Status.PASSING, "out\nerr\n")


async def test_no_shell_reads_the_arguments() -> None:
    assert (await run_script(["echo", "$HOME;", "*"], LONG, Counter())).output == "$HOME; *\n"


async def test_long_output_keeps_its_tail() -> None:
    code = "import sys; sys.stdout.write('x' * 1_000_000 + 'end')"
    _, output, *_ = await run_script([sys.executable, "-c", code], LONG, Counter())
    assert output.startswith("Captured 4096 of 1000003 bytes\n...\nxxx")
    assert output.endswith("xend")
    assert len(output) < 4200


async def test_a_missing_program_is_critical() -> None:
    assert await run_script(["/nonexistent/x"], LONG, Counter()) == Result(
        Status.CRITICAL,
        "cannot run /nonexistent/x: No such file or directory",
        has_started=False,
    )


async def test_stdin_is_empty() -> None:
    assert await shell("cat") == Result(Status.PASSING, "")


async def test_a_timeout_kills_the_group_and_keeps_the_output(tmp_path: Path) -> None:
    stats: Counter[str] = Counter()
    file = tmp_path / "pid"
    text = f"echo begun; (trap '' TERM; exec sleep 1000) & echo $! >{file}; wait"
    status, output, *_ = await run_script(["sh", "-c", text], 2, stats)
    assert (status, stats["timeouts"]) == (Status.CRITICAL, 1)
    assert output in {
        "Timed out (2s) running check\n\nbegun\n",
        "Timed out (2s) running check",
    }
    child = await pid_in(file)
    await eventually(lambda: not is_alive(child))


async def test_cancelling_a_check_kills_its_program(tmp_path: Path) -> None:
    file = tmp_path / "pid"
    run = asyncio.ensure_future(shell(f"sleep 1000 & echo $! >{file}; wait"))
    child = await pid_in(file)
    run.cancel()
    await asyncio.gather(run, return_exceptions=True)
    await eventually(lambda: not is_alive(child))


async def test_a_process_outside_the_group_does_not_block_the_check(tmp_path: Path) -> None:
    file = tmp_path / "pid"
    found = await shell(f"setsid sleep 1000 & echo $! >{file}; wait", within=2)
    child = await pid_in(file)
    try:
        assert found.output == "Timed out (2s) running check"
        assert is_alive(child)
    finally:
        os.kill(child, 9)


async def test_a_child_that_keeps_the_output_is_killed_and_is_no_timeout() -> None:
    status, output, *_ = await shell("sleep 1000 & echo $!", within=20)
    assert status is Status.PASSING
    await eventually(lambda: not is_alive(int(output)))


async def test_a_check_may_start_a_daemon_but_not_one_with_each_run() -> None:
    args, leftovers = (
        ["sh", "-c", "exec 3>&1 >/dev/null 2>&1; sleep 100 3>&- & echo $! >&3"],
        Leftovers(),
    )
    runs = [await run_script(args, LONG, Counter(), leftovers) for _ in range(3)]
    first, *later = (int(run.output) for run in runs)
    await eventually(lambda: not any(map(is_alive, later)))
    assert is_alive(first)
    os.kill(first, 9)


async def test_runs_leave_no_file_descriptor_behind() -> None:
    await shell("true")
    before = len(os.listdir("/proc/self/fd"))  # noqa: PTH208 - names are enough
    for _ in range(5):
        await shell("echo x")
        await run_script(["/nonexistent/x"], LONG, Counter())
    await eventually(lambda: len(os.listdir("/proc/self/fd")) <= before)  # noqa: PTH208
