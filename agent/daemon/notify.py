"""Tells a service manager when the agent is ready and when it stops, as in sd_notify(3)."""

from __future__ import annotations

import logging
import os
import socket

from agent.logs.lines import Value

__all__ = ["ServiceManager"]

log = logging.getLogger(__name__)


class ServiceManager:
    """The manager that listens at ``NOTIFY_SOCKET``. Without that variable, nothing is sent.

    The constructor removes the variable, so that checks and handlers do not inherit it.
    """

    def __init__(self) -> None:
        self._address = os.environ.pop("NOTIFY_SOCKET", "")

    def ready(self) -> None:
        """Report that the start is complete."""
        self._send("READY=1")

    def stopping(self) -> None:
        """Report that the shutdown has begun. Later calls send nothing."""
        self._send("STOPPING=1")
        self._address = ""

    def _send(self, state: str) -> None:
        """Send one datagram without waiting. A failure is only logged."""
        if not (address := self._address):
            return
        abstract = address.startswith("@")
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
                sender.sendto(
                    state.encode(), socket.MSG_DONTWAIT, f"\0{address[1:]}" if abstract else address
                )
        except OSError as error:
            log.warning(
                "the service manager was not notified state=%s socket=%s error=%s",
                Value(state),
                Value(address),
                Value(error.strerror or error),
            )
