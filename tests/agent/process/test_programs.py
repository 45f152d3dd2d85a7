"""The input and environment of child programs. The script check tests cover the rest."""

import asyncio
import os
import signal
import subprocess
from typing import Any
lazy from collections.abc import Callable
lazy from pathlib import Path

import pytest
import uvloop

from agent.process.captured import Tail
from agent.process.programs import Leftovers, run_program
from tests.support.agents import eventually
from tests.support.processes import is_alive, pid_in

pytestmark = pytest.mark.slow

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


async def test_a_background_child_neither_blocks_the_run_nor_loses_its_output_pipe(
    tmp_path: Path,
) -> None:
    go, done = tmp_path / "go", tmp_path / "done"
    os.mkfifo(go)
    child = f"read _ <{go}; head -c 300000 /dev/zero && echo x >&2 && touch {done}"
    code, text = await shell(f"({child}) & head -c 200000 /dev/zero; echo end", stdin=LARGE)
    assert (code, text[-5:]) == (0, "\0end\n")
    await asyncio.to_thread(go.write_text, "\n")
    await eventually(done.exists)


async def test_a_cancelled_program_has_time_to_clean_up(tmp_path: Path) -> None:
    file, output = tmp_path / "pid", Tail()
    text = f"trap 'echo cleaned; exit' TERM; echo $$ >{file}; while :; do sleep 0.1; done"
    run = asyncio.ensure_future(run_program(["sh", "-c", text], output, grace=30))
    await pid_in(file)
    run.cancel()
    await asyncio.gather(run, return_exceptions=True)
    assert run.cancelled()
    assert "cleaned" in output.text()


@pytest.mark.parametrize("twice", [False, True])
async def test_a_child_that_survives_sigterm_and_its_parent_is_killed(
    tmp_path: Path, twice: bool
) -> None:
    file = tmp_path / "pid"
    text = f"""sh -c 'trap "" TERM; echo $$ >{file}; exec sleep 100' & wait"""
    run = asyncio.ensure_future(run_program(["sh", "-c", text], Tail(), grace=90 if twice else 0.2))
    child = await pid_in(file)
    leader = os.getpgid(child)
    run.cancel()
    await eventually(lambda: not is_alive(leader))
    if twice:
        assert is_alive(child)
        run.cancel()
    await eventually(lambda: not is_alive(child))
    await asyncio.gather(run, return_exceptions=True)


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


def in_own_group(file: Path, *, before: str = ":") -> str:
    """Return a command whose child has a process group of its own, and writes its ID to a file."""
    return f"timeout 100 sh -c '{before}; echo $$ >{file}; exec sleep 100'"


@pytest.fixture
def ends_session(monkeypatch):
    monkeypatch.setenv("GOSSIP_END_SESSION", "1")


async def test_another_group_survives_by_default_as_in_0_6_0(tmp_path: Path) -> None:
    text = f"{in_own_group(tmp_path / 'pid')} >/dev/null 2>&1 & wait"
    run = asyncio.ensure_future(run_program(["sh", "-c", text], Tail()))
    child = await pid_in(tmp_path / "pid")

    run.cancel()
    await asyncio.gather(run, return_exceptions=True)

    assert is_alive(child)
    os.kill(child, signal.SIGKILL)


@pytest.mark.usefixtures("ends_session")
@pytest.mark.parametrize("before", [":", 'trap "" TERM'], ids=["obeys", "ignores SIGTERM"])
async def test_an_ended_run_takes_its_other_groups_with_it(tmp_path: Path, before: str) -> None:
    text = f"{in_own_group(tmp_path / 'pid', before=before)}; true"
    run = asyncio.ensure_future(run_program(["sh", "-c", text], Tail(), grace=0.2))
    child = await pid_in(tmp_path / "pid")
    assert os.getpgid(child) != os.getsid(child)

    run.cancel()
    await asyncio.gather(run, return_exceptions=True)

    await eventually(lambda: not is_alive(child))


@pytest.mark.usefixtures("ends_session")
async def test_another_group_has_time_to_clean_up_after_the_program_has_exited(
    tmp_path: Path,
) -> None:
    file, done = tmp_path / "pid", tmp_path / "done"
    clean_up = f'trap "" TERM; while kill -0 $0; do sleep 0.05; done; sleep 0.2; touch {done}; exit'
    # A long sleep that starts just after the signal would last for the whole grace.
    idle = "while :; do sleep 0.05; done"
    child = f"clean() {{ {clean_up}; }}; trap clean TERM; echo $$ >{file}; {idle}"
    text = f"timeout 100 sh -c '{child}' $$; true"
    run = asyncio.ensure_future(run_program(["sh", "-c", text], Tail(), grace=30))
    await pid_in(file)

    run.cancel()
    await asyncio.gather(run, return_exceptions=True)

    assert done.exists()


@pytest.mark.usefixtures("ends_session")
@pytest.mark.parametrize("case", ["setsid", "finished", "check"])
async def test_what_outlives_a_run(tmp_path: Path, case: str) -> None:
    command = f"{in_own_group(tmp_path / 'pid')} >/dev/null 2>&1 &"
    text = {"setsid": f"setsid {command} wait", "finished": command, "check": f"{command} wait"}
    leftovers = Leftovers() if case == "check" else None
    run = asyncio.ensure_future(run_program(["sh", "-c", text[case]], Tail(), leftovers=leftovers))
    child = await pid_in(tmp_path / "pid")

    if case != "finished":
        run.cancel()
    await asyncio.gather(run, return_exceptions=True)

    assert is_alive(child)
    os.kill(child, signal.SIGKILL)


@pytest.mark.parametrize(("name", "encoding"), [("café", "latin-1"), ("配備", "utf-8")])
async def test_a_variable_is_utf8_only_if_the_locale_cannot_express_it(
    name: str, encoding: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def encode(text: Any) -> bytes:
        return text if isinstance(text, bytes) else str(text).encode("latin-1")

    with monkeypatch.context() as patch:  # few machines have a Latin-1 locale
        patch.setattr(os, "environ", {"PATH": os.defpath})
        patch.setattr(os, "fsencode", encode)
        patch.setattr(os, "fsdecode", lambda data: encode(data).decode("latin-1"))
        _, output = await shell('printf %s "$NAME" | od -An -tx1', NAME=name)

    assert bytes.fromhex(output) == name.encode(encoding)
