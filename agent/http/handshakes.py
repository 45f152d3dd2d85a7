"""Limits the TLS handshakes of the HTTPS port, in number and in their share of the event loop.

A handshake costs as much as ten requests, or a hundred with a large RSA key, and needs no
credentials. Hundreds in one turn of the loop would delay acks until members suspect this agent.
The gate's header timeout limits how long each may take.
"""

import asyncio
import logging
from collections import OrderedDict
from time import perf_counter
lazy from collections.abc import Callable

from gossip.swim.runtime.connection_limits import Bounds, Places

__all__ = ["Handshakes"]

log = logging.getLogger(__name__)

BOUNDS = Bounds(total=1024, grace=1.0)
"""Unfinished handshakes, each with about 50 KiB. A new one replaces one older than the grace."""
SLICE = 0.002
"""Seconds of work after which handshakes rest for as long as they have worked."""
MAX_REST = 0.02
"""The longest rest in seconds. A step that took longer was probably preempted."""


class Handshakes:
    """The unfinished handshakes of one port, each known by its transport."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._slots = Places[asyncio.Transport](BOUNDS, lambda transport: transport.abort())
        self._steps: OrderedDict[asyncio.Transport, Callable[[], None]] = OrderedDict()
        self._worked = 0.0  # seconds since the last rest

    def begin(self, transport: asyncio.Transport, client: str) -> bool:
        """Admit a handshake. Return False if there are too many."""
        now = self._loop.time()
        admitted = self._slots.take(transport, client, now)
        if report := self._slots.report(now):
            log.warning("too many TLS handshakes %s", report)
        return admitted

    def end(self, transport: asyncio.Transport) -> None:
        """Free the slot of a handshake, if it has one."""
        self._slots.free(transport)
        self._steps.pop(transport, None)

    def run(self, transport: asyncio.Transport, step: Callable[[], None], *, first: bool) -> None:
        """Run a step now, or after the current rest; with `first`, before the others."""
        if self._worked < SLICE:
            self._time(step)
            return
        transport.pause_reading()  # so each connection has one step, and its input stays in order
        self._steps[transport] = step
        self._steps.move_to_end(transport, last=not first)

    def _time(self, step: Callable[[], None]) -> None:
        started = perf_counter()
        step()
        self._worked += perf_counter() - started
        if self._worked >= SLICE:
            self._loop.call_later(min(self._worked, MAX_REST), self._end_rest)

    def _end_rest(self) -> None:
        self._worked = 0.0
        while self._steps and self._worked < SLICE:
            transport, step = self._steps.popitem(last=False)
            if transport.is_closing():
                continue
            try:
                transport.resume_reading()
                self._time(step)
            except Exception:  # as the loop does for a protocol, so that the others go on
                log.exception("TLS handshake failed")
                transport.abort()
