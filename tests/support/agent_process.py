"""The agent as a child process, and what it prints."""

import os
import re
import subprocess
import sys
import time
import urllib.error
import urllib.request
from contextlib import contextmanager
lazy import signal
lazy from collections.abc import Iterator
lazy from pathlib import Path

__all__ = ["ANY_PORTS", "RUN", "STUCK_RESOLVER", "WITHOUT_UVLOOP", "Process", "client", "started"]

RUN = (
    "import sys\n"
    "from agent.process.loading import load\n"  # as the command does; it saves a third
    "parse, run = load('agent.config.parse').parse, load('agent.daemon.run').run\n"
    "from gossip.errors import GossipError\n"
    "try:\n"
    "    sys.exit(run(parse(sys.argv[1:]), reload=lambda: parse(sys.argv[1:])))\n"
    "except GossipError as error:\n"
    "    sys.exit(f'error: {error}')\n"
)

STUCK_RESOLVER = (
    "import socket, time\n"
    "really = socket.getaddrinfo\n"
    "def getaddrinfo(host, *args, **options):\n"
    "    if 'slow' in str(host) and not options.get('flags', 0) & socket.AI_NUMERICHOST:\n"
    "        print('looking up', flush=True)\n"
    "        time.sleep(300)\n"
    "    return really(host, *args, **options)\n"
    "socket.getaddrinfo = getaddrinfo\n"
)

WITHOUT_UVLOOP = "import sys\nsys.modules['uvloop'] = None\n"


class Process:
    """A started agent and what it printed."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process
        self.lines: list[str] = []

    def until(self, pattern: str, seconds: float = 20) -> re.Match[str]:
        """Read output until a line matches."""
        deadline = time.monotonic() + seconds
        assert self.process.stdout is not None
        while time.monotonic() < deadline:
            # Unbuffered, because `end` reads the pipe itself and would miss buffered lines.
            line = self.process.stdout.buffer.raw.readline().decode()
            assert line, f"ended without {pattern!r}: {self.lines} {self.end()}"
            self.lines.append(line.rstrip("\n"))
            if found := re.search(pattern, line):
                return found
        raise AssertionError(f"{pattern!r} did not come: {self.lines}")

    @property
    def port(self) -> int:
        return self._banner_port("HTTP")

    @property
    def lan_port(self) -> int:
        return self._banner_port("LAN")

    def _banner_port(self, name: str) -> int:
        for line in self.lines:
            if found := re.search(rf"{name}: (\d+)", line):
                return int(found[1])
        raise AssertionError(self.lines)

    def get(self, path: str, method: str = "GET", body: bytes | None = None) -> tuple[int, str]:
        url = f"http://127.0.0.1:{self.port}{path}"
        request = urllib.request.Request(url, body, method=method)
        with urllib.request.urlopen(request, timeout=10) as answer:  # noqa: S310 - our own agent
            return answer.status, answer.read().decode()

    def end(self, number: signal.Signals | None = None) -> tuple[int, str, str]:
        """Exit code, rest of the output and what came on stderr, after a signal if one is given."""
        if number is not None:
            self.process.send_signal(number)
        out, err = self.process.communicate(timeout=20)
        return self.process.returncode, out, err


ANY_PORTS = ("-http-port=0", "-serf-lan-port=0", "-serf-wan-port=0", "-server-port=0")


@contextmanager
def started(*argv: str, before: str = "", code: str = RUN) -> Iterator[Process]:
    """Start an agent on free ports, optionally preparing its process first."""
    process = subprocess.Popen(
        [sys.executable, "-c", before + code, *ANY_PORTS, *argv],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env={**os.environ, "PYTHONWARNINGS": "error", "PYTHONUNBUFFERED": "1"},
    )
    try:
        yield Process(process)
    finally:
        if process.poll() is None:
            process.kill()
        process.communicate()


def client(tmp_path: Path, *argv: str) -> list[str]:
    return ["-bind=127.0.0.1", f"-data-dir={tmp_path / 'data'}", "-node=web-1", *argv]
