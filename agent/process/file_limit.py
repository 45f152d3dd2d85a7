"""The limit on open files, and each port's share of it.

The first `DIVIDED` descriptors have these shares:

    an eighth each          the gossip ports of the LAN and the WAN pool
    a sixteenth             Serf's RPC
    a thirty-second each    the HTTP interface, the server port
    three sixteenths        log, database, DNS over TCP, programs of checks, connections that we open

All others are `SpareFiles`, and so are the shares of the two ports that a client lacks. Without
shares, connections to one port could use every descriptor and block the other ports.
"""

import asyncio
import errno
import logging
import os
import resource
import time
from typing import Any
lazy from collections.abc import Callable

from agent.logs.lines import quiet_loop
from agent.overload import OverloadError

__all__ = [
    "ENOUGH",
    "FileWatch",
    "SpareFiles",
    "gossip_share",
    "port_share",
    "raise_file_limit",
    "rpc_share",
]

log = logging.getLogger(__name__)

ENOUGH = 65_536
"""The limit that the agent requests.

Child processes inherit it. Some close every descriptor below the limit, so a very high one would
slow them down.
"""
DIVIDED = 8192
"""Descriptors that are divided into shares. A higher limit only adds spare ones."""
LOW = 1024
"""A limit below this is logged as a warning."""
REPORT_INTERVAL = 60.0
"""Seconds between warnings that file descriptors have run out."""
CALM_INTERVAL = 10.0
"""Seconds between checks from `DIVIDED` files on. Wake-ups dominate an idle agent's CPU time."""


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
    """Return the limit of the HTTP port, and of the server port, for connections without a watch."""
    return max(_file_limit() // 4, 1)


def gossip_share() -> int:
    """Return the connection limit of each pool's gossip port."""
    return max(min(_file_limit(), DIVIDED) // 8, 1)


def rpc_share() -> int:
    """Return the connection limit of the Serf RPC port."""
    return max(min(_file_limit(), DIVIDED) // 16, 1)


def _file_limit() -> int:
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return ENOUGH if soft == resource.RLIM_INFINITY else soft


class SpareFiles:
    """The descriptors that one agent's HTTP interface, server port and forwarder have in common.

    Blocking queries use only these, and never the last `reserve` of them. Other connections use
    them once their port has used up its own share.

    Attributes:
        own_share: the connections that each of the two ports can always accept.
        free: the spare descriptors that are not in use.
        resting: for each connection that is between two blocking queries, the function that closes
            it and the loop time from which it may be called. The oldest comes first.
    """

    def __init__(self, *, server: bool) -> None:
        self._limit = _file_limit()
        divided = min(self._limit, DIVIDED)
        self.own_share = max(divided // 32, 1)
        self.reserve = divided // 16
        self.free = self._limit - divided * (18 if server else 13) // 32
        self._for_watches = self.free - self.reserve
        self.resting: dict[Callable[[], None], float] = {}

    def take_for_watch(self) -> None:
        """Take a descriptor for a blocking query, if necessary from a resting connection.

        Raises:
            OverloadError: only the reserve is left.
        """
        now = asyncio.get_running_loop().time()
        while self.free <= self.reserve:
            close, allowed_at = next(iter(self.resting.items()), (None, now))
            if close is None or now < allowed_at:
                raise OverloadError(
                    f"Too many blocking queries: the limit of {self._limit} open files leaves"
                    f" {self._for_watches} connections for them. Raise the agent's limit"
                    " (ulimit -n, or LimitNOFILE in systemd) and restart it"
                )
            close()
        self.free -= 1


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
            await asyncio.sleep(1 if self.seconds or _file_limit() < DIVIDED else CALM_INTERVAL)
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
