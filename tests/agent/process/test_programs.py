"""The input and environment of child programs. The script check tests cover the rest."""

from __future__ import annotations

import asyncio
import subprocess
from typing import TYPE_CHECKING, Any

import pytest
import uvloop

from agent.process.captured import Tail
from agent.process.programs import run_program
from tests.support.agents import eventually
from tests.support.processes import is_alive, pid_in

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

LARGE = b"x" * 1_000_000


async def shell(text: str, *, stdin: bytes = b"", **env: str) -> tuple[int, str]:
    output = Tail()
    async with asyncio.timeout(60):
        code = await run_program(["sh", "-c", text], output, stdin=stdin, env=env or None)
    return code, output.text()


async def test_a_program_reads_its_input_up_to_eof() -> None:
    assert await shell("wc -c", stdin=LARGE) == (0, "1000000\n")


async def test_a_program_may_ignore_its_input() -> None:
    assert await shell("exec <&-; echo done", stdin=LARGE) == (0, "done\n")
    assert await shell("head -c 2", stdin=LARGE) == (0, "xx")


async def test_the_environment_is_inherited_and_extended(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OURS", "1")
    assert await shell("echo $OURS $MORE", MORE="2") == (0, "1 2\n")


@pytest.mark.promise("Programs of checks and watches do not inherit the agent's secrets.")
async def test_the_secrets_of_the_agent_are_not_in_its_environment(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    secret = (
        "CONSUL_HTTP_TOKEN", "CONSUL_HTTP_AUTH", "CONSUL_LOCAL_CONFIG", "CONSUL_ENCRYPT",
        "GOSSIP_KEY", "GOSSIP_ENCRYPTION_KEY", "SERF_RPC_AUTH",
    )  # fmt: skip
    kept = (
        "CONSUL_HTTP_ADDR", "CONSUL_HTTP_TOKEN_FILE", "CONSUL_CLIENT_KEY", "VAULT_TOKEN", "MY_KEY",
    )  # fmt: skip
    for name in (*secret, *kept):
        monkeypatch.setenv(name, "value-of-it")
    of_a_check, of_a_handler = await shell("env"), await shell("env", CONSUL_INDEX="7")
    for _, output in (of_a_check, of_a_handler):
        names = {line.partition("=")[0] for line in output.splitlines()}
        assert names.isdisjoint(secret)
        assert names >= set(kept)
    assert "CONSUL_INDEX=7" in of_a_handler[1]


async def test_the_exit_code_reports_the_fatal_signal() -> None:
    assert (await shell("exit 3"))[0] == 3
    assert (await shell("kill -9 $$"))[0] == -9


async def test_a_cancelled_run_ends_its_group_while_its_input_is_unread(tmp_path: Path) -> None:
    file = tmp_path / "pid"
    run = asyncio.ensure_future(shell(f"sleep 1000 & echo $! >{file}; wait", stdin=LARGE))
    child = await pid_in(file)
    run.cancel()
    await asyncio.gather(run, return_exceptions=True)
    await eventually(lambda: not is_alive(child))


async def test_a_timeout_kills_the_program() -> None:
    with pytest.raises(TimeoutError):
        await run_program(["sleep", "1000"], Tail(), within=0.2, stdin=LARGE)


@pytest.mark.parametrize("turns", range(12))
@pytest.mark.parametrize("factory", [asyncio.new_event_loop, uvloop.new_event_loop])
def test_a_run_that_is_cancelled_while_it_starts_leaves_nothing_behind(
    factory: Callable[[], asyncio.AbstractEventLoop], turns: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    started: list[subprocess.Popen[bytes]] = []

    class Popen(subprocess.Popen[bytes]):
        def __init__(self, *args: Any, **options: Any) -> None:
            super().__init__(*args, **options)
            started.append(self)

    monkeypatch.setattr("agent.process.programs.subprocess.Popen", Popen)

    async def work() -> None:
        run = asyncio.ensure_future(shell("sleep 1000 & wait", stdin=b"x"))
        for _ in range(turns):
            await asyncio.sleep(0)
        run.cancel()
        with pytest.raises(asyncio.CancelledError):
            await run
        await eventually(lambda: all(one.returncode is not None for one in started))
        assert not any(is_alive(one.pid) for one in started)

    with asyncio.Runner(loop_factory=factory) as runner:
        runner.run(work())
