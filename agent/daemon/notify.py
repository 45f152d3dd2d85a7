"""Tells a service manager when the agent is ready and when it stops, as in sd_notify(3).

``READY=1`` follows the listeners and ``-join``, but waits neither for ``-retry-join`` nor for a
leader. ``STOPPING=1`` is sent when the agent begins to stop.
"""

import asyncio
import logging
import os
import socket
from functools import partial

from agent.logs.lines import Value

__all__ = ["ServiceManager"]

log = logging.getLogger(__name__)

RETRY_INTERVAL = 0.1
"""Seconds between attempts while the manager's queue is full."""


class ServiceManager:
    """The manager that listens at ``NOTIFY_SOCKET``. Without that variable, nothing is sent.

    The constructor removes the variable, so that checks and handlers do not inherit it.
    """

    def __init__(self) -> None:
        self._address = os.environ.pop("NOTIFY_SOCKET", "")
        self._retry: asyncio.TimerHandle | None = None

    def ready(self) -> None:
        """Report that the start is complete."""
        self._send("READY=1", retry=True)

    def stopping(self) -> None:
        """Report that the shutdown has begun. Later calls send nothing."""
        if self._retry is not None:
            self._retry.cancel()
        self._send("STOPPING=1", retry=False)
        self._address = ""

    def _send(self, state: str, *, retry: bool) -> None:
        """Send one datagram without waiting, and log a failure. `retry` outlasts a full queue."""
        if not (address := self._address):
            return
        abstract = address.startswith("@")
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
                sender.sendto(
                    state.encode(), socket.MSG_DONTWAIT, f"\0{address[1:]}" if abstract else address
                )
        except OSError as error:
            if retry and isinstance(error, BlockingIOError):
                if self._retry is None:
                    log.warning("the service manager is busy, trying again state=%s", Value(state))
                again = partial(self._send, state, retry=True)
                self._retry = asyncio.get_running_loop().call_later(RETRY_INTERVAL, again)
                return
            log.warning(
                "the service manager was not notified state=%s socket=%s error=%s",
                Value(state),
                Value(address),
                Value(error.strerror or error),
            )
