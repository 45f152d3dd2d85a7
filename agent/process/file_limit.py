"""Open files: how many this process may have, and which share of them each port may use for connections.

    a quarter each      the HTTP interface, the server port
    an eighth each      the gossip ports of the LAN and the WAN pool
    a sixteenth         Serf's RPC
    the rest            log, database, sockets, programs of checks, connections that we open

Without shares, silent connections to one port would take all files, and every other port would stop. With
`ENOUGH` files each port has its full number of connections.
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
"""Open files that the agent asks for. Programs that it starts inherit the limit, and some of them close every
number below it one by one: a million would hold those up."""
LOW = 1024
"""Below so many, the operator is warned."""
REPORT_INTERVAL = 60.0
"""Seconds between two warnings that no file is free."""


def raise_file_limit() -> None:
    """Let this process open `ENOUGH` files if it may, as Go programs do; a higher limit stays."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = ENOUGH if hard == resource.RLIM_INFINITY else min(ENOUGH, hard)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
        except (OSError, ValueError) as error:  # some systems have a lower bound of their own
            log.warning("cannot raise the open file limit files=%d error=%s", soft, error)
    if _file_limit() < LOW:
        log.warning(
            "a low open file limit restricts connections files=%d recommended=%d",
            _file_limit(),
            ENOUGH,
        )


def port_share() -> int:
    """Connections to the HTTP interface, and as many to the server port."""
    return max(_file_limit() // 4, 1)


def gossip_share() -> int:
    """Connections to the gossip port of each pool."""
    return max(_file_limit() // 8, 1)


def rpc_share() -> int:
    """Connections to Serf's RPC."""
    return max(_file_limit() // 16, 1)


def _file_limit() -> int:
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return ENOUGH if soft == resource.RLIM_INFINITY else soft


class FileWatch:
    """Counts the seconds in which no file was free for a new connection, and warns once a minute.

    An instance is the exception handler of the agent's loop, because asyncio reports failed accepts there.
    uvloop closes such connections and reports nothing, so `run` also tries to open a file once a second.

    Attributes:
        seconds: how many seconds so far.
    """

    def __init__(self) -> None:
        self.seconds = 0
        self._accept_failed = False
        self._next_report = float("-inf")

    def counts(self) -> dict[str, int]:
        """For the agent's statistics."""
        return {"limit": _file_limit(), "seconds_without": self.seconds}

    def __call__(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """Handle an exception that the loop reports; `agent.logs.lines.quiet_loop` logs all other kinds."""
        if _is_out_of_files(context.get("exception")) and "accept" in context.get("message", ""):
            self._accept_failed = True
        else:
            quiet_loop(loop, context)

    async def run(self) -> None:
        """Check once a second until cancelled."""
        while True:
            await asyncio.sleep(1)
            self.check(time.monotonic())

    def check(self, now: float) -> None:
        """Count the second that ends now if no file was free in it."""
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
