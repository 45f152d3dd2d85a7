"""Keeps one of a server's pools from opening what the other protects.

Each pool has its own keyring, and a member of either pool may use the server port. ``encrypt`` only
fills a missing keyring, and may have been removed or retired since the agent's first start.

So a WAN pool that is added later inherits the LAN pool's keys. No other pool does, because a keyring
may have been deleted or supplied on purpose. `agent.config.exposure` decides whether such a
pool may start in plain text, and then it gets a warning.
"""

import asyncio
import logging

from agent.config.last_start import has_wan_files
from gossip.driver.keyring_file import create_keyring
from gossip.wire.keyring import fingerprint
lazy from agent.config.schema import AgentConfig
lazy from agent.pools.pool import Pool

__all__ = ["KeyWarnings", "inherit_keys"]

log = logging.getLogger(__name__)

LOG_INTERVAL = 60.0
"""Seconds between looks for a new warning, which a key change in only one pool can cause."""


async def inherit_keys(config: AgentConfig, lan: Pool) -> None:
    """Write the WAN pool's keyring, if it inherits one. Call it between the starts of the pools.

    The keyring is that pool's first file, so a start that fails halfway cannot leave it plain.

    Raises:
        ConfigError: the file cannot be written.
    """
    path = config.keyring_path("remote")
    if path and _inherits(config, lan):
        await create_keyring(path, lan.cluster.gossip_keys())
        log.info("the WAN pool starts for the first time, and takes the keys of the LAN pool")


def _inherits(config: AgentConfig, lan: Pool) -> bool:
    directory = lan.cluster.internals.directory
    if not (lan.cluster.gossip_keys() and directory.has_run_before):
        return False
    if config.gossip_keys and not directory.is_configured_key_retired:
        return False
    return not has_wan_files(config)


class KeyWarnings:
    """Names each started pool that is plain beside an encrypted one, or has a retired key."""

    def __init__(self, lan: Pool, wan: Pool | None) -> None:
        self._lan = lan
        self._wan = wan
        self._logged: list[str] = []

    def current(self) -> list[str]:
        """Return the warnings, each with its repair. They show no key."""
        pools = [self._lan, self._wan] if self._wan else [self._lan]
        plain = [pool for pool in pools if not pool.cluster.gossip_keys()]
        if plain == pools:
            return []
        retired = self._retired()
        outdated = [pool for pool in pools if retired.intersection(_fingerprints(pool))]
        return [*map(_plain_text, plain), *map(_retired_text, outdated or self._with_older_key())]

    def log_new(self) -> None:
        """Log the warnings that have appeared since the last call."""
        warnings = self.current()
        for warning in warnings:
            if warning not in self._logged:
                log.warning("%s", warning)
        self._logged = warnings

    async def watch(self) -> None:
        """Log new warnings until cancelled."""
        while True:
            await asyncio.sleep(LOG_INTERVAL)
            self.log_new()

    def _retired(self) -> set[str]:
        retired = set(self._lan.cluster.internals.directory.retired_keys)
        if self._wan:
            # A rotation removes a key from the WAN pool first, while the LAN pool still accepts it.
            spare = _fingerprints(self._lan)[1:]
            retired |= set(self._wan.cluster.internals.directory.retired_keys).difference(spare)
        return retired

    def _with_older_key(self) -> list[Pool]:
        """Find the outdated pool by the order of the LAN pool's keys, if no removal is recorded.

        A key that the LAN pool has never held is the WAN pool's own, and deliberate.
        """
        if self._wan is None:
            return []
        lan = _fingerprints(self._lan)
        wan = _fingerprints(self._wan)
        held = self._lan.cluster.internals.directory.held_keys
        if not (lan and wan) or set(lan) & set(wan) or not {lan[0], wan[0]}.issubset(held):
            return []
        return [self._lan if held.index(lan[0]) < held.index(wan[0]) else self._wan]


def _fingerprints(pool: Pool) -> list[str]:
    return [fingerprint(key) for key in pool.cluster.gossip_keys()]


def _plain_text(pool: Pool) -> str:
    return (
        f"The {pool.name.upper()} pool is not encrypted, so anybody who joins it can use this server."
        " Set encrypt to the current key on each of its members that has none, and restart them."
    )


def _retired_text(pool: Pool) -> str:
    text = f"The {pool.name.upper()} pool has a retired gossip key, whose holders can join it."
    path = pool.cluster.internals.directory.files.keyring
    if path is None:
        return f"{text} Set encrypt to the current key, and restart this agent."
    return (
        f"{text} If its other members have the current key, set encrypt to that key and restart"
        " this agent. Otherwise run `gossip keyring -rotate - <key` with the current key, or with a"
        " new one if the warning stays."
    )
