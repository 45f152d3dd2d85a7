"""A member's part in multicast DNS: it answers for the pools in its ``discover=`` seeds, and asks.

It answers before it asks. So of two members that start together, at least one finds the other.
"""

import asyncio
from contextlib import suppress
from functools import partial
lazy import logging
lazy from collections.abc import Sequence

from gossip.serf.state import Lifecycle
from gossip.system.discovery.blocking import in_own_thread
from gossip.system.log_values import Value
from gossip.system.tasks import Tasks
from gossip.wire.address import join_host_port
lazy from gossip.serf.node import Node
lazy from gossip.system.discovery.mdns import Link, Responder, ask  # `_link` loads it first

__all__ = ["LocalNetwork"]

CHECK_INTERVAL = 10.0
"""Seconds between checks whether the member's address or interface has changed."""


class LocalNetwork:
    """The responders and lookups of one node."""

    def __init__(self, node: Node, log: logging.Logger) -> None:
        self._node = node
        self._log = log
        self._pools: Sequence[str] = ()
        self._responders: dict[str, Responder] = {}
        self._problem = ""
        self._updating = asyncio.Lock()
        self._changed = asyncio.Event()
        self._tasks = Tasks(log)
        self._tasks.keep("mDNS", self._follow)

    def keep(self, pools: Sequence[str]) -> None:
        """Answer for these pools, and for no others."""
        if pools == self._pools:
            return
        self._pools = pools
        self._changed.set()
        if pools and not self._node.keyring:
            self._log.warning(
                "discover is used without a gossip key: every machine on the local network can"
                " find this pool, join it and fire events (`gossip keygen` makes a key)"
            )

    async def hosts(self, pool: str) -> list[str]:
        """Return the addresses of a pool's members, or raise `OSError` if they cannot be asked.

        This node is one of them, so that the first member of a pool misses nobody.
        """
        link = await self._update()
        found = await in_own_thread(partial(ask, pool, link))
        own = link.ip, self._node.config.port or self._node.membership.own.info.port
        return [join_host_port(*address) for address in (*found, own)]

    async def close(self) -> None:
        """Stop answering."""
        await self._tasks.cancel()
        for pool in list(self._responders):
            await self._withdraw(pool)

    async def _follow(self) -> None:
        while True:
            self._changed.clear()
            with suppress(Exception):  # the lookups report it
                await self._update()
            with suppress(TimeoutError):
                async with asyncio.timeout(CHECK_INTERVAL if self._pools else None):
                    await self._changed.wait()

    async def _update(self) -> Link:
        """Give each pool a responder with the current address, and return the interface."""
        async with self._updating:
            address = self._node.membership.own.info.address
            link = await in_own_thread(lambda _stop: _link(self._node.config.bind, address[0]))
            for pool, old in list(self._responders.items()):
                if pool not in self._pools or (old.link, old.address) != (link, address):
                    await self._withdraw(pool)
            for pool in self._pools:
                if pool not in self._responders:
                    await self._offer(pool, link)
            return link

    async def _offer(self, pool: str, link: Link) -> None:
        def is_member() -> bool:
            return pool in self._pools and self._node.state.lifecycle is Lifecycle.ALIVE

        address = self._node.membership.own.info.address
        try:
            self._responders[pool] = Responder(pool, link, address, is_member)
        except OSError as error:  # this member can still find the others
            if str(error) != self._problem:
                text = "others cannot discover this member on UDP port 5353 discover=%s error=%s"
                self._log.warning(text, pool, Value(error))
            self._problem = str(error)
            return
        await self._responders[pool].start()
        self._problem = ""
        self._log.info("answering multicast DNS discover=%s address=%s", pool, link.ip)

    async def _withdraw(self, pool: str) -> None:
        await self._responders[pool].close()
        del self._responders[pool]  # only now, so that `close` finishes a cancelled call


def _link(bind: str, advertised: str) -> Link:
    from gossip.system.discovery.mdns import link_of  # noqa: PLC0415 - slow, so in a thread

    return link_of(bind, advertised)
