"""The limit on open files, and each port's share of it.

    a quarter each      the HTTP interface, the server port
    an eighth each      the gossip ports of the LAN and the WAN pool
    a sixteenth         Serf's RPC
    the rest            log, database, sockets, programs of checks, connections that we open

Without shares, idle connections to one port could use every descriptor and block the other ports.
With `ENOUGH` descriptors, each port gets its full connection limit.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import os
import resource
import time
from typing import Any

from agent.logs.lines import quiet_loop

__all__ = ["ENOUGH", "FileWatch", "gossip_share", "port_share", "raise_file_limit", "rpc_share"]

log = logging.getLogger(__name__)

ENOUGH = 16_384
"""The limit that the agent requests.

Child processes inherit it. Some close every descriptor below the limit, so a very high one would
slow them down.
"""
LOW = 1024
"""A limit below this is logged as a warning."""
REPORT_INTERVAL = 60.0
"""Seconds between warnings that file descriptors have run out."""
CALM_INTERVAL = 10.0
"""Seconds between checks with `ENOUGH` descriptors. Wake-ups dominate an idle agent's CPU time."""


def raise_file_limit() -> None:
    """Raise the soft limit towards `ENOUGH`, as Go programs do. Never lower it."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = ENOUGH if hard == resource.RLIM_INFINITY else min(ENOUGH, hard)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
        except (OSError, ValueError) as error:  # some systems impose a smaller maximum
            log.warning("cannot raise the open file limit files=%d error=%s", soft, error)
    if _file_limit() < LOW:
        log.warning(
            "a low open file limit restricts connections files=%d recommended=%d",
            _file_limit(),
            ENOUGH,
        )


def port_share() -> int:
    """Return the connection limit of the HTTP port, and also of the server port."""
    return max(_file_limit() // 4, 1)


def gossip_share() -> int:
    """Return the connection limit of each pool's gossip port."""
    return max(_file_limit() // 8, 1)


def rpc_share() -> int:
    """Return the connection limit of the Serf RPC port."""
    return max(_file_limit() // 16, 1)


def _file_limit() -> int:
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return ENOUGH if soft == resource.RLIM_INFINITY else soft


class FileWatch:
    """Counts the seconds without a free file descriptor, and warns once a minute.

    An instance is the loop's exception handler, because asyncio reports failed accepts there.
    uvloop closes such connections silently, so `run` also tries to open a file regularly.
    """

    def __init__(self) -> None:
        self.seconds = 0
        self._accept_failed = False
        self._next_report = float("-inf")

    def counts(self) -> dict[str, int]:
        """Return the counters for the agent's statistics."""
        return {"limit": _file_limit(), "seconds_without": self.seconds}

    def __call__(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """Record a failed accept, and pass other loop exceptions to `quiet_loop`."""
        if _is_out_of_files(context.get("exception")) and "accept" in context.get("message", ""):
            self._accept_failed = True
        else:
            quiet_loop(loop, context)

    async def run(self) -> None:
        """Check until cancelled: once a second if the limit is low or has ever been reached."""
        while True:
            await asyncio.sleep(1 if self.seconds or _file_limit() < ENOUGH else CALM_INTERVAL)
            self.check(time.monotonic())

    def check(self, now: float) -> None:
        """Count the past second if descriptors ran out during it."""
        failed, self._accept_failed = self._accept_failed, False
        if not failed and _can_open():
            return
        self.seconds += 1
        if now >= self._next_report:
            self._next_report = now + REPORT_INTERVAL
            log.warning(
                "all files that this process may open are in use, new connections fail limit=%d",
                _file_limit(),
            )


def _can_open() -> bool:
    try:
        os.close(os.open(os.devnull, os.O_RDONLY))
    except OSError as error:
        return not _is_out_of_files(error)
    return True


def _is_out_of_files(error: object) -> bool:
    return isinstance(error, OSError) and error.errno in {errno.EMFILE, errno.ENFILE}
