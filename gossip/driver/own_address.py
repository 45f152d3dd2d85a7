"""Chooses the address to advertise when none is configured, and follows the network's changes.

A node that starts before the network is up advertises loopback. Until there is a default route, it
takes a better address, but only while it is alone. Later it keeps its address for as long as the
machine has it. An address that stays away for `MOVE_AFTER` is replaced.

A configured address is never replaced, and may return. So its loss is only reported.
"""

import asyncio
import contextlib
import logging
from ipaddress import ip_address
lazy import socket
lazy from collections.abc import Callable

from gossip.errors import ConfigError
from gossip.stories import lost_address
from gossip.system.interfaces import is_on_an_interface, is_own
from gossip.wire.address import parse_ip, plain_ip
lazy from gossip.serf.node import Node
lazy from gossip.system.machine import Machine

__all__ = ["OwnAddress"]

logger = logging.getLogger(__name__)

MOVE_AFTER = 3.0
"""Seconds for which an address may be missing, as during the renewal of a lease."""
GIVE_UP_AFTER = 20.0
"""Seconds without the address, and with several to choose from, until the owner is notified."""


class OwnAddress:
    """Finds a node's address and watches the network for a reason to change it.

    Args:
        machine: has the addresses.
        bind: the bind address.
        wake: called after the node's address has changed.
        give_up: called with the reason when the address is gone and the user has to choose another.

    Attributes:
        lost: a configured address that the machine had at the start and lacks now, or "".
    """

    def __init__(
        self,
        machine: Machine,
        bind: str,
        wake: Callable[[], None],
        give_up: Callable[[str], None] | None = None,
    ) -> None:
        self.lost = ""
        self._configured: list[str] = []
        self._machine = machine
        self._bind = bind
        self._wake = wake
        self._give_up = give_up
        self._changes: socket.socket | None = None
        self._problem = ""
        self._settled = False
        self._stopgap = False  # the address replaced another while there was no default route
        self._missing_since: float | None = None
        self._timer: asyncio.TimerHandle | None = None

    def find(self) -> str:
        """The address to announce.

        Raises:
            ConfigError: there are several, and the user has to choose.
        """
        return self._machine.own_ip(self._bind)

    def follow(self, node: Node, *, has_advertise: bool) -> None:
        """Have a running node announce another address when it needs one, unless it is configured."""
        announced, _ = node.membership.own.info.address
        if has_advertise or not ip_address(self._bind).is_unspecified:
            self._watch_configured(node, announced)
            return
        self._watch(node)
        if announced == "127.0.0.1" and self._has_ipv6():
            logger.warning(
                "this machine has only IPv6 addresses: announcing %s, which other machines cannot"
                " reach. To use IPv6, bind to :: (flag: -bind=::)",
                announced,
            )
        elif ip_address(announced).is_loopback:
            logger.warning(
                "no network address yet: announcing %s, which other machines cannot reach,"
                " until there is one",
                announced,
            )
        if self._changes is not None:
            self._look_again(node)  # catch changes from before the watch began

    def close(self) -> None:
        """Stop following. Idempotent."""
        if self._timer is not None:
            self._timer.cancel()
        if self._changes is not None:
            asyncio.get_running_loop().remove_reader(self._changes)
            self._changes.close()
            self._changes = None

    def _watch(self, node: Node) -> None:
        try:
            self._changes = self._machine.watch_network()
        except OSError as error:  # a sandbox may forbid it
            logger.debug("cannot watch for network changes: %s", error)
        if self._changes is not None:
            asyncio.get_running_loop().add_reader(self._changes, self._look_again, node)

    def _watch_configured(self, node: Node, announced: str) -> None:
        both = map(ip_address, (announced, plain_ip(self._bind)))
        losable = [ip for ip in both if not (ip.is_loopback or ip.is_unspecified)]
        if losable:
            self._watch(node)
        if self._changes is not None:
            # The address of a NAT is on no interface, and is not lost.
            self._configured = [str(ip) for ip in losable if is_on_an_interface(ip)]
        if not self._configured:
            self.close()

    def _check_configured(self, node: Node) -> None:
        gone = [ip for ip in self._configured if _is_gone(ip)]
        if not gone:
            if self.lost:
                logger.info("the address %s is back", self.lost)
            self.lost, self._missing_since, self._problem = "", None, ""
        elif (missing := self._missing_for()) < MOVE_AFTER:
            self._look_in(MOVE_AFTER - missing, node)
        else:
            self.lost = gone[0]
            self._warn(" ".join(lost_address(self.lost)))

    def _missing_for(self) -> float:
        """Note that the address is missing, and return for how many seconds it has been."""
        now = self._machine.clock()
        if self._missing_since is None:
            self._missing_since = now
        return now - self._missing_since

    def _has_ipv6(self) -> bool:
        try:
            found = ip_address(self._machine.own_ip("::"))
        except ConfigError:  # there are several
            return True
        return found.version == 6 and not found.is_loopback

    def _look_again(self, node: Node) -> None:
        assert self._changes is not None  # noqa: S101 - called only while watching
        with contextlib.suppress(OSError):  # drained, or the buffer overflowed
            while self._changes.recv(65536):
                pass
        if self._configured:
            self._check_configured(node)
        else:
            self._check_chosen(node)

    def _check_chosen(self, node: Node) -> None:
        announced, _ = node.membership.own.info.address
        found, choice = "", ""
        try:
            found = self.find()
        except ConfigError as error:
            choice = str(error)
        if found and ip_address(found).is_loopback:
            found = ""
        routed = self._machine.is_settled(self._bind)
        if found != announced and not is_on_an_interface(ip_address(announced)):
            self._handle_loss(node, announced, found, choice)
            return
        if self._missing_since is not None:
            self._missing_since, self._problem = None, ""
        if choice and ip_address(announced).is_loopback:
            self._warn(f"still announcing {announced}: {choice}")
        elif found and found != announced:
            if self._stopgap and routed:
                self._replace(node, announced, found)
            elif not self._settled:
                self._improve(node, announced, found)
        self._settled |= routed
        self._stopgap &= not routed

    def _improve(self, node: Node, announced: str, found: str) -> None:
        if node.move(parse_ip(found), self._machine.clock()):
            logger.info("announcing %s instead of %s", found, announced)
            self._wake()
            return
        self._settled = True
        if ip_address(announced).is_loopback:
            logger.warning(
                "other members know this node at %s: restart it to announce %s", announced, found
            )

    def _handle_loss(self, node: Node, announced: str, found: str, choice: str) -> None:
        """Replace a missing address once it has been missing for long enough."""
        missing = self._missing_for()
        gone = f"the announced address {announced} is gone"
        if missing < MOVE_AFTER:
            self._look_in(MOVE_AFTER - missing, node)
        elif found:
            self._replace(node, announced, found)
        elif not choice:
            self._warn(f"{gone}, and there is no other: waiting for the network")
        elif missing < GIVE_UP_AFTER or self._give_up is None:
            self._warn(f"{gone}: {choice}")
            if self._give_up is not None:
                self._look_in(GIVE_UP_AFTER - missing, node)
        else:
            self.close()
            self._give_up(f"{gone}: {choice}")

    def _replace(self, node: Node, announced: str, found: str) -> None:
        logger.warning("the network has changed: announcing %s instead of %s", found, announced)
        self._missing_since, self._problem = None, ""
        self._stopgap = not self._machine.is_settled(self._bind)
        node.replace_address(parse_ip(found), self._machine.clock())
        self._wake()

    def _look_in(self, seconds: float, node: Node) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(seconds, self._look_again, node)

    def _warn(self, problem: str) -> None:
        if problem != self._problem:
            self._problem = problem
            logger.warning("%s", problem)


def _is_gone(text: str) -> bool:
    """Try a route lookup first. A host with thousands of addresses also changes its routes often."""
    ip = ip_address(text)
    return not (is_own(ip) or is_on_an_interface(ip))
