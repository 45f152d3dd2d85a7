"""Types a page's commands, and compares their output with the ``text`` block after them.

Times, IDs, ports and pids may differ, and ``...`` stands for any text.
"""

import asyncio
import os
import re
import signal
import subprocess
import sys
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from simulations.local.wait import eventually
from tests.support.processes import has_in_order
from tests.support.terminal import on_a_terminal

STEP = re.compile(r"(?s)```(sh|console)\n(.*?)```(?:\s*```text\n(.*?)```)?")
VARIES = re.compile(r"[0-9a-f-]{36}|\b\d\d(:\d\d)+|\b\d{5}\b|(?<=pid )\d+|(?<=after )[\d.]+")
CAUSE = re.compile(r"its process ended|Start it again.*")
"""An agent that only hears of the failure may not know these, as the page says."""
READS = (
    "gossip events",
    "gossip explain",
    "gossip history",
    "gossip members",
    "curl localhost",
    "curl '",
)
"""These are repeated until the news has spread, because the test types faster than a reader."""
END = "the exit status is"


def work_in(folder, monkeypatch):
    """Change to `folder`, with the `gossip` command on the PATH."""
    monkeypatch.chdir(folder)
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)


@asynccontextmanager
async def another_agent_exported(monkeypatch):
    """Point CONSUL_HTTP_ADDR at a stand-in for the reader's real agent, which must get no request."""
    callers = []

    def hang_up(_reader, writer):
        callers.append(writer.get_extra_info("peername"))
        writer.close()

    async with await asyncio.start_server(hang_up, "127.0.0.1", 0) as server:
        monkeypatch.setenv("CONSUL_HTTP_ADDR", f"127.0.0.1:{server.sockets[0].getsockname()[1]}")
        yield
    assert not callers, "a command reached the agent in CONSUL_HTTP_ADDR"


async def prepare_terminal(commands, monkeypatch):
    """Type commands. If they unset CONSUL_HTTP_ADDR, it stays unset in the shells of later steps."""
    if not await type_in(commands + 'printf %s "$CONSUL_HTTP_ADDR"'):
        monkeypatch.delenv("CONSUL_HTTP_ADDR")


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


async def _read(line):
    """Type a read. `gossip events` runs on a terminal, because a pipe gets fewer columns."""
    if not line.startswith("gossip events"):
        return await type_in(line)
    async with on_a_terminal(["bash", "-c", f"{line}; echo {END} $?."], Path.cwd()) as terminal:
        return await terminal.shows(f"{END} 0.")


async def take_step(commands, shown):
    *lines, last = commands.splitlines()
    if last.startswith(READS):
        before = await type_in("\n".join(lines))
        output = before + await _read(last)
    else:
        output = await type_in(commands)

    async def read_again():
        nonlocal output
        output = before + await _read(last)
        return shows(output, shown)

    if last.startswith(READS) and not shows(output, shown):
        await eventually(read_again, within=60, every=1, what=lambda: f"{shown} in {output}")
    assert shows(output, shown), output


async def take_steps_in_one_shell(text):
    """Type all blocks into the same shell, so that background jobs, `$!` and `wait` work."""
    shell = await asyncio.create_subprocess_exec(
        "bash", stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True
    )
    try:
        for _language, commands, shown in STEP.findall(text):
            await _take_step_in(shell, commands, shown)
    finally:
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
        await shell.wait()


async def _take_step_in(shell, commands, shown):
    """Paste one block. A reader can wait between two blocks, but not between the lines of one.

    So only a block that is a single read is repeated. The page itself must wait for an agent that
    it starts.
    """
    lines = commands.replace("\\\n", "").splitlines()
    output = "".join([await _type_line(shell, line) for line in lines])

    async def read_again():
        nonlocal output
        output = await _type_line(shell, lines[0])
        return shows(output, shown)

    if len(lines) == 1 and lines[0].startswith(READS) and not shows(output, shown):
        await eventually(read_again, within=60, every=1, what=lambda: f"{shown} in {output}")
    assert shows(output, shown), output


async def _type_line(shell, line):
    shell.stdin.write(f"{line}\necho {END} $?\n".encode())
    async with asyncio.timeout(60):
        output = (await shell.stdout.readuntil(END.encode())).decode().removesuffix(END)
        status = int(await shell.stdout.readline())
    assert status == 0, line + output
    return output
