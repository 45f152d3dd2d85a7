"""At a close, waits for the hand-over of a member's last events, and logs those that may be lost.

`gossip.serf.user_events.handover` does the exchanges. This module limits their time.
"""

import asyncio
import logging
from math import inf
lazy from collections.abc import Callable

from gossip.system.log_values import Value
from gossip.wire.user_event import CONSUL_PREFIX
lazy from gossip.driver.driver import Driver
lazy from gossip.serf.node import Node
lazy from gossip.system.machine import Machine

__all__ = ["HANDOVER_TIMEOUT", "LEAST_WAIT", "LastEvents"]

logger = logging.getLogger(__name__)

HANDOVER_TIMEOUT = 4.9
"""Seconds from the beginning of a stop until the wait ends, to fit a caller's limit of 5 s."""
LEAST_WAIT = 1.0
"""Seconds that the wait may always take, even if the leave and the handlers left it less."""


class LastEvents:
    """The last step of one cluster's close. After a simulated kill, it does nothing."""

    def __init__(self, machine: Callable[[], Machine], driver: Driver) -> None:
        self._machine = machine
        self._driver = driver
        self._deadline = inf
        self._is_over = asyncio.Event()

    def note_stop(self) -> None:
        """Set the wait's deadline to `HANDOVER_TIMEOUT` from now. Only the first call counts.

        An agent's stop begins before its close.
        """
        self._deadline = min(self._deadline, self._machine().clock() + HANDOVER_TIMEOUT)

    async def hand_over(self, node: Node) -> None:
        """Begin the hand-over, and wait until it is over or the deadline has passed.

        It is over when the events are confirmed or no peer is left to try, and no push/pull for new
        tags or a force-leave is awaited. A deadline nearer than `LEAST_WAIT` is moved to that.
        """
        machine = self._machine()
        if machine.down:
            return
        now = machine.clock()
        node.hand_over(now)
        if node.user_events.handover.is_over:
            self._driver.flush()
            return
        self._driver.resume()
        self._driver.wake()
        seconds = max(self._deadline - now, LEAST_WAIT)
        timer = asyncio.get_running_loop().call_later(seconds, self.end_wait)
        try:
            await self._is_over.wait()
        finally:
            timer.cancel()

    def check(self, node: Node) -> None:
        """End the wait if the hand-over is over. Call it after each turn of the driver."""
        if node.membership.local.is_closing and node.user_events.handover.is_over:
            self.end_wait()

    def end_wait(self) -> None:
        """Let `hand_over` return."""
        self._is_over.set()

    def report(self, node: Node, why_not_joined: Callable[[], str]) -> None:
        """Log the events that no peer has confirmed, if there are any.

        A member that was alone logs nothing, unless it never joined and `why_not_joined` gives a
        reason. The level is INFO if the events were gossiped and every member that ran at the last
        one has ended since. Otherwise it is WARNING, because a running member may lack them.
        """
        unconfirmed = node.user_events.handover.report()
        if unconfirmed is None or self._machine().down:
            return
        misses_pool = not node.has_joined and bool(why_not_joined())
        if unconfirmed.is_alone and not misses_pool:
            return
        level = logging.INFO if unconfirmed.has_pool_ended else logging.WARNING
        names = ",".join(name.removeprefix(CONSUL_PREFIX) for name in unconfirmed.names)
        text = "closing with events that no other member has confirmed count=%d names=%s"
        logger.log(level, text, unconfirmed.events, Value(names))
