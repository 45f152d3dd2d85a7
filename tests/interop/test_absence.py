"""A library member that blocks its loop learns that genuine Serf declared it failed."""

import asyncio
import subprocess
import time

import pytest

from gossip import DeclaredFailed
from tests.support.prerequisites import require

pytestmark = pytest.mark.interop


def block_until_failed(serf):
    """Block until Serf has declared the only other member failed, and has sent that news."""
    deadline = time.monotonic() + 60

    def run(command, *arguments):
        assert time.monotonic() < deadline
        line = [require("serf"), command, f"-rpc-addr=127.0.0.1:{serf.rpc_address[1]}", *arguments]
        return subprocess.run(line, capture_output=True, check=True, timeout=30).stdout

    while not run("members", "-status=failed").strip():
        time.sleep(0.2)
    run("event", "marker")  # it is sent after the verdict
    while b"event_queue = 0" not in run("info"):
        time.sleep(0.1)


async def test_a_blocked_member_is_told_of_the_stall_and_of_serfs_verdict(
    start_serf, start_ours, caplog
):
    serf, ours = await start_serf("go", arguments=["-profile=local"]), await start_ours("py")
    told = ours.subscribe(kinds=(DeclaredFailed,))
    await ours.join(["{}:{}".format(*serf.gossip)])

    block_until_failed(serf)

    async with asyncio.timeout(30):
        assert (await anext(told)).by in {"go", ""}
    assert caplog.text.count("the event loop stalled for at least") == 1
