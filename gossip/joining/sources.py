"""Asks the source that a seed names for its hosts; see `gossip.system.discovery`.

Each source is imported at its first use, so that other members start no slower.
"""

import asyncio
from functools import partial
from math import inf
lazy import logging
lazy import threading
lazy from collections.abc import Callable, Collection, Mapping

from gossip.system.discovery.blocking import in_own_thread
from gossip.system.discovery.forms import Source, check_seed, split_seed
lazy from gossip.joining.local_network import LocalNetwork
lazy from gossip.serf.node import Node

__all__ = ["Sources"]

COMMAND_PAUSE = 10.0
"""Seconds after a command's end in which rounds skip it. Clouds limit the calls of their APIs."""


class Sources:
    """The sources of one node. `environment` returns the variables of its commands."""

    def __init__(
        self, node: Node, log: logging.Logger, environment: Callable[[], Mapping[str, str]]
    ) -> None:
        self._node = node
        self._log = log
        self._environment = environment
        self._clock = asyncio.get_running_loop().time
        self._ran_at: dict[str, float] = {}
        self._network: LocalNetwork | None = None

    def keep(self, seeds: Collection[str]) -> None:
        """Note the node's current seeds."""
        self._ran_at = {seed: at for seed, at in self._ran_at.items() if seed in seeds}
        pools = [text for source, text in map(split_seed, seeds) if source is Source.MDNS]
        if pools or self._network is not None:
            self._local_network().keep(pools)

    def is_resting(self, seed: str) -> bool:
        """Whether a seed is a command that has just run."""
        return self._clock() < self._ran_at.get(seed, -inf) + COMMAND_PAUSE

    async def hosts(self, seed: str) -> list[str]:
        """Return the hosts of a seed that names a source, or raise `OSError` or `GossipError`."""
        source, text = split_seed(seed)
        try:
            if source is Source.MDNS:
                return await self._local_network().hosts(text)
            check_seed(seed)
            if source is Source.SRV:
                return await in_own_thread(partial(_srv_hosts, text))
            return await in_own_thread(partial(_printed_hosts, text, self._environment()))
        except ImportError as error:  # the installation has changed since the start
            raise OSError(str(error)) from None
        finally:
            if source is Source.COMMAND:
                self._ran_at[seed] = self._clock()

    async def close(self) -> None:
        """Stop answering multicast DNS."""
        if self._network is not None:
            await self._network.close()

    def _local_network(self) -> LocalNetwork:
        if self._network is None:
            self._network = LocalNetwork(self._node, self._log)
        return self._network


def _srv_hosts(name: str, _stop: threading.Event) -> list[str]:
    from gossip.system.discovery.srv import srv_hosts  # noqa: PLC0415 - see above

    return srv_hosts(name)


def _printed_hosts(line: str, environment: Mapping[str, str], stop: threading.Event) -> list[str]:
    from gossip.system.discovery.command import printed_hosts  # noqa: PLC0415 - see above

    return printed_hosts(line, environment, stop)
