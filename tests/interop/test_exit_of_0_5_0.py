"""The manual's way to stop a long handler at the exit works in release 0.5.0 too."""

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.interop

PROGRAM = """
import atexit, threading, gossip

began, stopping = threading.Event(), threading.Event()

def job(_):
    began.set()
    stopping.wait()

cluster = gossip.SyncCluster(gossip.Config.lan("a", bind="127.0.0.1", port=0))
cluster.on_event("job", job)
cluster.start()
atexit.register(print, "saved by", gossip.__version__)
try:
    cluster.fire("job")
    began.wait()
finally:
    stopping.set()
"""


def test_a_flag_that_is_set_before_the_main_thread_returns_ends_the_handler(release_0_5_0):
    # It is the launcher of an unpacked commit, or the script of an installed release.
    script = Path(release_0_5_0[-2])
    python = sys.executable if script.suffix == ".py" else script.resolve().with_name("python")

    done = subprocess.run(
        [python, "-c", PROGRAM],
        cwd=script.parents[1],
        capture_output=True,
        text=True,
        timeout=40,
        check=True,
    )

    assert done.stdout == "saved by 0.5.0\n"
