"""The table of processes."""

import subprocess
import sys
from pathlib import Path

from agent.process.table import Process
from tests.support.agents import eventually

ENDS_MAIN_THREAD = """
import ctypes, os, threading
threading.Thread(target=lambda: (os.read(0, 1), os._exit(0))).start()
ctypes.CDLL(None).pthread_exit(None)
"""


async def test_a_process_lives_until_its_last_thread_ends():
    command = [sys.executable, "-S", "-c", ENDS_MAIN_THREAD]
    with subprocess.Popen(command, stdin=subprocess.PIPE) as child:  # noqa: ASYNC220 - not reaped early
        stat = Path(f"/proc/{child.pid}/stat")
        await eventually(lambda: ") Z " in stat.read_text(), within=60)
        assert not Process(child.pid).is_zombie

        child.stdin.close()
        await eventually(lambda: Process(child.pid).is_zombie, within=60)
