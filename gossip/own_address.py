"""Chooses the address to advertise when none is configured.

A node that starts before the network is up advertises loopback. It checks again on each network
change until there is a default route. The address can change only while the node is alone, because
other members would see a name conflict.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from ipaddress import ip_address
from typing import TYPE_CHECKING

from gossip.errors import ConfigError
from gossip.interfaces import watch_network
from gossip.wire.address import parse_ip

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable

    from gossip.machine import Machine
    from gossip.serf.node import Node

__all__ = ["OwnAddress"]

logger = logging.getLogger(__name__)


class OwnAddress:
    """Finds a node's address and watches the network until the address is final.

    `wake` is called after the node's address has changed.
    """

    def __init__(self, machine: Machine, bind: str, wake: Callable[[], None]) -> None:
        self._machine = machine
        self._bind = bind
        self._wake = wake
        self._changes: socket.socket | None = None
        self._problem = ""

    def find(self) -> str:
        """The address to announce.

        Raises:
            ConfigError: there are several, and the user has to choose.
        """
        return self._machine.own_ip(self._bind)

    def follow(self, node: Node) -> None:
        """Have a running node announce a better address as soon as there is one."""
        if self._machine.is_settled(self._bind):
            return
        try:
            self._changes = watch_network()
        except OSError as error:  # a sandbox may forbid it
            logger.debug("cannot watch for network changes: %s", error)
        announced, _ = node.membership.own.info.address
        if ip_address(announced).is_loopback:
            logger.warning(
                "no network address yet: announcing %s, which other machines cannot reach,"
                " until there is one",
                announced,
            )
        if self._changes is not None:
            asyncio.get_running_loop().add_reader(self._changes, self._look_again, node)
            self._look_again(node)  # catch changes from before the watch began

    def close(self) -> None:
        """Stop following. Idempotent."""
        if self._changes is not None:
            asyncio.get_running_loop().remove_reader(self._changes)
            self._changes.close()
            self._changes = None

    def _look_again(self, node: Node) -> None:
        assert self._changes is not None  # noqa: S101 - called only while watching
        with contextlib.suppress(OSError):  # drained, or the buffer overflowed
            while self._changes.recv(65536):
                pass
        announced, _ = node.membership.own.info.address
        try:
            found = self.find()
        except ConfigError as error:
            if ip_address(announced).is_loopback and str(error) != self._problem:
                self._problem = str(error)
                logger.warning("still announcing %s: %s", announced, error)
            return
        if found != announced and not ip_address(found).is_loopback:
            if node.move(parse_ip(found), self._machine.clock()):
                logger.info("announcing %s instead of %s", found, announced)
                self._wake()
            else:
                if ip_address(announced).is_loopback:
                    logger.warning(
                        "other members know this node at %s: restart it to announce %s",
                        announced,
                        found,
                    )
                self.close()
                return
        if self._machine.is_settled(self._bind):
            self.close()
