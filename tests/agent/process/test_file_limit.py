"""Open files: the limit that the agent sets, and the shares of its ports."""

import asyncio
import errno
import logging
import subprocess
import sys

import pytest

from agent.http.gate import GateLimits
from agent.process import file_limit
from agent.process.file_limit import (
    ENOUGH,
    REPORT_INTERVAL,
    FileWatch,
    SpareFiles,
    gossip_share,
    port_share,
    rpc_share,
)
from agent.rpc.server import RpcLimits
from gossip import Config
from tests.support import internals

pytestmark = pytest.mark.slow

RAISE = """
import resource, sys
resource.setrlimit(resource.RLIMIT_NOFILE, tuple(map(int, sys.argv[1:])))
from agent.process import file_limit
file_limit.ENOUGH = 2000  # the real value is above the hard limit of many machines
file_limit.raise_file_limit()
print(*resource.getrlimit(resource.RLIMIT_NOFILE))
"""


@pytest.mark.parametrize(
    ("soft", "hard", "raised"),
    [
        (256, 1024, 1024),
        (1024, 1024, 1024),
        (1024, 1800, 1800),
        (1024, 4096, 2000),
        (3000, 4096, 3000),
    ],
)
def test_the_limit_is_raised_as_far_as_allowed_and_needed(
    soft: int, hard: int, raised: int
) -> None:
    argv = [sys.executable, "-c", RAISE, str(soft), str(hard)]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=60, check=False)
    if "not allowed to raise maximum limit" in done.stderr:
        pytest.skip("this machine allows fewer open files")
    assert done.stdout.split() == [str(raised), str(hard)], done.stderr


@pytest.mark.parametrize("files", [64, 256, 1024, 4096, ENOUGH, 10**6])
def test_all_ports_together_leave_files_for_everything_else(
    files: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(file_limit, internals.file_limit.name, lambda: files)
    for ports, spare in ((2, SpareFiles(server=True)), (1, SpareFiles(server=False))):
        connections = spare.free + ports * (spare.own_share + gossip_share()) + rpc_share()
        assert files - connections >= min(files, file_limit.DIVIDED) * 3 / 16


def test_16384_files_let_a_server_hold_10000_blocking_queries(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(file_limit, internals.file_limit.name, lambda: 16_384)
    spare = SpareFiles(server=True)
    assert spare.free - spare.reserve >= 10_000


def test_with_enough_files_every_port_has_its_full_connection_limit(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(file_limit, internals.file_limit.name, lambda: ENOUGH)
    assert port_share() >= GateLimits().total
    assert gossip_share() >= Config.max_streams
    assert rpc_share() >= RpcLimits().connections


def test_failed_accepts_are_counted_by_the_second_and_logged_once_a_minute(
    caplog: pytest.LogCaptureFixture,
) -> None:
    files = FileWatch()
    context = {
        "message": "socket.accept() out of system resource",
        "exception": OSError(errno.EMFILE, "Too many open files"),
    }
    loop = asyncio.new_event_loop()
    try:
        for now in (10.0, 11.0, 12.0):
            files(loop, context)
            files(loop, context)
            files.check(now)
        files.check(13.0)
        assert files.counts()["seconds_without"] == 3
        assert [record.levelno for record in caplog.records] == [logging.WARNING]
        files(loop, context)
        files.check(10.0 + REPORT_INTERVAL)
        assert len(caplog.records) == 2
    finally:
        loop.close()


def test_other_errors_without_a_free_file_are_logged_as_they_are(
    caplog: pytest.LogCaptureFixture,
) -> None:
    files = FileWatch()
    loop = asyncio.new_event_loop()
    try:
        files(loop, {"message": "another", "exception": OSError(errno.EMFILE, "open")})
    finally:
        loop.close()
    files.check(10.0)
    assert files.seconds == 0
    assert "unhandled: another" in caplog.text
