"""Helpers for the child processes of tests."""

from __future__ import annotations

import asyncio
from pathlib import Path

from tests.support.agents import eventually

__all__ = ["is_alive", "output_of", "pid_in"]


def is_alive(pid: int) -> bool:
    """Whether the process exists and is not a zombie."""
    try:
        state = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except (FileNotFoundError, ProcessLookupError):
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
