"""The agent as a process whose output is stalled or closed."""

import json
import os
import pty
import re
import select
import subprocess
import sys
import termios
import time
import urllib.request
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
lazy from collections.abc import Callable, Iterator

import pytest

from agent.logs.outlet import MAX_BYTES
from tests.support.agent_process import ANY_PORTS, STUCK_RESOLVER

pytestmark = pytest.mark.slow

MAIN = "import sys, agent.cli\nsys.exit(agent.cli.main())\n"
AFTER_THE_BANNER = """
import agent.daemon.run, logging, warnings
log, wait = logging.getLogger("agent.test"), agent.daemon.run._Process._wait
async def patched(self):
    {}
    return await wait(self)
agent.daemon.run._Process._wait = patched
"""
HUNG_DISK = (
    "import agent.logs.file, time\nagent.logs.file.LogFile.write = lambda *_: time.sleep(300)\n"
)
PADDING = "x" * 4000


def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.02)


class Agent:
    """An agent whose HTTP port is found without its output."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self.process = process
        self.port = 0

    def ask(self, path: str, method: str = "GET") -> str:
        request = urllib.request.Request(f"http://127.0.0.1:{self.port}{path}", method=method)
        with urllib.request.urlopen(request, timeout=20) as answer:  # noqa: S310 - our own agent
            return answer.read().decode()

    def dropped(self, destination: str) -> int:
        text = self.ask("/v1/agent/metrics?format=prometheus")
        found = re.search(rf'log_lines_dropped_total{{destination="{destination}"}} (\d+)', text)
        assert found
        return int(found[1])


@contextmanager
def launched(
    *argv: str, before: str = "", redirect: str = "", **streams: int
) -> Iterator[subprocess.Popen[bytes]]:
    command = [sys.executable, "-c", before + MAIN, *argv]
    with subprocess.Popen(["sh", "-c", f'exec "$@" {redirect}', "sh", *command], **streams) as one:
        try:
            yield one
        finally:
            one.kill()


def agent_args(folder: Path) -> list[str]:
    return [
        "agent",
        "-server",
        "-bootstrap",
        "-bind=127.0.0.1",
        f"-data-dir={folder}/d",
        *ANY_PORTS,
    ]


@contextmanager
def running(folder: Path, *argv: str, before: str = "", **options: int | str) -> Iterator[Agent]:
    file = folder / "port"
    before += AFTER_THE_BANNER.format(
        f"agent.daemon.run.Path({str(file)!r}).write_text(str(self._daemon.http.addresses[0][1]))\n"
        "    warnings.warn('a library writes to stderr')"
    )
    with launched(*agent_args(folder), *argv, before=before, **options) as process:
        until(lambda: process.poll() is not None or (file.exists() and file.read_text()))
        agent = Agent(process)
        agent.port = int(file.read_text())
        yield agent


@pytest.fixture
def full_pipe() -> Iterator[tuple[int, int]]:
    read, write = os.pipe()
    os.set_blocking(write, False)
    with suppress(BlockingIOError):
        while True:
            os.write(write, b"\n" * 4096)
    os.set_blocking(write, True)
    yield read, write
    os.close(read)
    os.close(write)


def test_a_stalled_pipe_stops_nothing_and_its_dropped_lines_are_counted(
    tmp_path: Path, full_pipe: tuple[int, int]
) -> None:
    read, write = full_pipe
    argv = ("-log-level=debug", "-log-json", f"-log-file={tmp_path}/a.log")
    requests = MAX_BYTES // len(PADDING) + 50
    with running(tmp_path, *argv, stdout=write, stderr=subprocess.DEVNULL) as agent:
        for number in range(requests):
            agent.ask(f"/v1/status/leader?name={number}&{PADDING}")
        assert agent.dropped("stdout") >= 50
        assert agent.dropped("file") == 0
        (file,) = tmp_path.glob("a-*.log")
        until(lambda: file.read_text().count(PADDING) == requests)
        assert os.get_blocking(write)

        output = bytearray()
        while not re.search(rb"lines_dropped=.*\n", output[-100_000:]):
            assert select.select([read], [], [], 30)[0]
            output += os.read(read, 1 << 16)
        dropped = agent.dropped("stdout")

    text = output.decode().lstrip()
    assert text.startswith("==> gossip")
    numbers = [int(number) for number in re.findall(r"\?name=(\d+)", text)]
    assert numbers == list(range(len(numbers)))
    notice = json.loads(next(line for line in text.splitlines() if "lines_dropped=" in line))
    assert notice["@message"].endswith(f"destination=stdout lines_dropped={dropped}")
    assert len(numbers) + dropped >= requests


@pytest.mark.parametrize("stalled", ["pipe", "pipe and resolver", "terminal"])
def test_sigterm_ends_an_agent_whose_output_is_stalled(
    tmp_path: Path, full_pipe: tuple[int, int], stalled: str
) -> None:
    output, before, argv = full_pipe[1], "", []
    with ExitStack() as stack:
        if stalled == "terminal":
            master, output = pty.openpty()
            stack.callback(os.close, master)
            stack.callback(os.close, output)
            termios.tcflow(output, termios.TCOOFF)
        elif "resolver" in stalled:
            before, argv = STUCK_RESOLVER, ["-retry-join=slow.invalid"]
        with running(tmp_path, *argv, before=before, stdout=output, stderr=output) as agent:
            assert agent.ask("/v1/agent/members")
            agent.process.terminate()
            assert agent.process.wait(20) == 0


def test_a_hung_log_file_stops_neither_stdout_nor_a_leave(tmp_path: Path) -> None:
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with running(tmp_path, f"-log-file={tmp_path}/a.log", before=HUNG_DISK, **pipes) as agent:
        agent.ask("/v1/agent/leave", "PUT")
        out, err = agent.process.communicate(timeout=30)
    assert out.endswith(b"stopped exit=0\n")
    assert f"destination=file lines_dropped={out.count(b'Z [')}\n" in err.decode()


def test_a_failed_start_exits_although_the_pipe_is_full(
    tmp_path: Path, full_pipe: tuple[int, int]
) -> None:
    argv = (*agent_args(tmp_path), f"-log-file={tmp_path}/missing/a.log")
    with launched(*argv, stdout=full_pipe[1], stderr=full_pipe[1]) as process:
        assert process.wait(30) == 1


def test_a_burst_before_a_crash_reaches_a_healthy_reader_in_order(tmp_path: Path) -> None:
    before = AFTER_THE_BANNER.format("[log.info('n=%d', n) for n in range(15_000)], 1 / 0")
    argv = (*agent_args(tmp_path), f"-log-file={tmp_path}/a.log", "-log-rotate-bytes=100000")
    with launched(*argv, before=before, redirect="2>&1", stdout=subprocess.PIPE) as process:
        out = process.communicate(timeout=30)[0].decode()
    files = "".join(path.read_text() for path in sorted(tmp_path.glob("a-*.log")))
    for text in (out, files):
        assert re.findall(r"test: n=(\d+)", text) == [str(number) for number in range(15_000)]
    assert out.endswith("ZeroDivisionError: division by zero\n")


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_an_agent_with_closed_streams_runs_and_keeps_their_numbers_unused(tmp_path: Path) -> None:
    with running(tmp_path, redirect="<&- >&- 2>&-") as agent:
        assert agent.ask("/v1/agent/members")
        for number in range(3):
            assert Path(f"/proc/{agent.process.pid}/fd/{number}").readlink() == Path(os.devnull)
        agent.process.terminate()
        assert agent.process.wait(20) == 0


@pytest.mark.parametrize(
    ("command", "redirect", "code", "error"),
    [
        ("keygen", ">&-", 0, ""),
        ("-help", ">&-", 0, ""),
        ("nothing", "2>&-", 127, ""),
        ("decode", "<&-", 1, "stdin: it is closed"),
        ("top -http-addr=unix:///dev/null", "<&- >&-", 1, "/dev/null"),
    ],
)
def test_a_command_with_a_closed_stream_ends_without_a_traceback(
    command: str, redirect: str, code: int, error: str
) -> None:
    with launched(*command.split(), redirect=redirect, stderr=subprocess.PIPE) as process:
        err = process.communicate(timeout=30)[1].decode()
    assert process.returncode == code
    assert error in err
    assert "Traceback" not in err
