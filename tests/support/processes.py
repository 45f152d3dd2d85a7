"""Helpers for the child processes of tests."""

import asyncio
import sys
from pathlib import Path
lazy from collections.abc import Iterable

from tests.support.agents import eventually

__all__ = ["SIMULATE_WITHOUT_PLOTS", "has_in_order", "is_alive", "output_of", "pid_in"]

_WITHOUT_MATPLOTLIB = """
import runpy, sys
sys.modules["matplotlib"] = None
runpy.run_module("simulations", run_name="__main__", alter_sys=True)
"""
SIMULATE_WITHOUT_PLOTS = (sys.executable, "-c", _WITHOUT_MATPLOTLIB)
"""``python -m simulations`` as it runs without the extra ``sim``, for tests that read no plot.

Drawing the plots costs more CPU time than all the rest of a short plan.
"""


def has_in_order(output: str, parts: Iterable[str]) -> bool:
    """Whether the parts occur in this order, with any text between them.

    A regular expression that joins them with ``.*`` can backtrack for many seconds.
    """
    end = 0
    for part in parts:
        start = output.find(part, end)
        if start < 0:
            return False
        end = start + len(part)
    return True


def is_alive(pid: int) -> bool:
    """Whether the process exists and is not a zombie."""
    try:
        state = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except FileNotFoundError, ProcessLookupError:
        return False
    return state != "Z"


async def pid_in(file: Path) -> int:
    """Wait for a process to write a number into a file, and return it."""
    return int(await eventually(lambda: file.exists() and file.read_text().strip()))


async def output_of(process: asyncio.subprocess.Process, within: float = 30.0) -> str:
    """Wait for a process and return its output. On timeout, kill it and fail the test."""
    try:
        async with asyncio.timeout(within):
            out, _ = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    return out.decode()
