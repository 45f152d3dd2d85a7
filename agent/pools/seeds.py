"""Seeds: the configured addresses through which an agent joins and rejoins its pool.

    joining --one answers--> joined --no other member alive--> isolated
                               ^ |  ^                              |
                               | +--+ a look every CHECK_INTERVAL  |
                               +------------one answers------------+

Serf forgets failed members after one to three days, so a longer partition would never heal. Seeds
that are not live members are therefore retried for as long as the agent runs: rarely while it has
peers, and promptly with backoff when it is alone. Members from the snapshot are handled by
`gossip.serf.rejoin` instead.
"""

from __future__ import annotations

import asyncio
import logging
import random
from dataclasses import dataclass, fields
from typing import TYPE_CHECKING

from agent.logs.lines import Value
from gossip.errors import ConfigError, JoinError
from gossip.events import MemberStatus
from gossip.resolve import resolve
from gossip.wire.address import plain_ip

if TYPE_CHECKING:
    from agent.config.schema import AgentConfig
    from gossip.aio import Cluster
    from gossip.wire.address import Address

__all__ = ["SeedSettings", "Seeds"]

CHECK_INTERVAL = 60.0
"""Seconds between checks for seeds that are missing from the pool."""
FIRST_PAUSE = 2.5
"""Average seconds from isolation to the first attempt. The pause doubles after each failure."""


@dataclass(frozen=True, kw_only=True)
class SeedSettings:
    """The join settings of one pool, named as in `agent.config.schema.AgentConfig`."""

    start_join: tuple[str, ...] = ()
    """Joined once at start."""
    retry_join: tuple[str, ...] = ()
    """Retried at start until one answers."""
    retry_interval: float = 30.0
    """Seconds between those attempts."""
    retry_max: int = 0
    """The maximum number of attempts; 0 for no limit."""

    @classmethod
    def of(cls, config: AgentConfig, suffix: str = "") -> SeedSettings:
        """Extract the LAN settings, or the WAN settings if the suffix is ``_wan``."""
        return cls(**{f.name: getattr(config, f.name + suffix) for f in fields(cls)})

    @property
    def addresses(self) -> tuple[str, ...]:
        """All seeds, without duplicates."""
        return tuple(dict.fromkeys((*self.start_join, *self.retry_join)))


class Seeds:
    """Joins and rejoins a cluster through its seeds. `settings` may be replaced at any time."""

    def __init__(self, cluster: Cluster, settings: SeedSettings, *, log: logging.Logger) -> None:
        self._cluster = cluster
        self.settings = settings
        self._log = log
        self._pause = FIRST_PAUSE
        self._seeking = False
        self._starting = not settings.start_join and bool(settings.retry_join)

    @property
    def addresses(self) -> tuple[str, ...]:
        """All seeds."""
        return self.settings.addresses

    @property
    def isolated(self) -> bool:
        """Whether we are alone despite missing seeds, snapshot members or failed members."""
        return self._alone() and (
            self._seeking
            or self._cluster.rejoining
            or any(member.status is MemberStatus.FAILED for member in self._cluster.members())
        )

    async def join(self) -> bool:
        """Try until one of ``retry_join`` answers; False after ``retry_max`` attempts."""
        settings = self.settings
        if not settings.retry_join:
            return True
        attempt = 0
        while True:
            attempt += 1
            join = self._cluster.join_at_start if self._starting else self._cluster.join
            self._starting = False
            try:
                count = await join(settings.retry_join)
            except JoinError as error:
                self._seeking = True
                self._log.warning("join failed attempt=%d error=%s", attempt, Value(error))
            else:
                self._log.info("joined nodes=%d attempt=%d", count, attempt)
                return True
            if settings.retry_max and attempt >= settings.retry_max:
                self._log.error("giving up joining attempts=%d", attempt)
                return False
            await asyncio.sleep(settings.retry_interval)

    async def stay_joined(self) -> None:
        """Try seeds that are missing from the pool, until cancelled."""
        while True:
            if self._alone():
                await asyncio.sleep(random.uniform(0.5, 1.5) * self._pause)
                self._pause = min(2 * self._pause, CHECK_INTERVAL)
            else:
                await self._wait_for_change()
                if not self._alone():
                    self._pause = FIRST_PAUSE
            missing = await self._missing()
            self._seeking = bool(missing)
            if missing:
                await self._try(missing)

    async def _wait_for_change(self) -> None:
        """Wait until we are alone or the next check is due."""
        try:
            async with asyncio.timeout(random.uniform(0.75, 1.25) * CHECK_INTERVAL):
                while not self._alone():
                    version = self._cluster.members_version
                    if await self._cluster.members_changed(version) == version:
                        await asyncio.sleep(CHECK_INTERVAL)  # the cluster is closed
        except TimeoutError:
            pass

    async def _try(self, seeds: list[str]) -> None:
        alone = self._alone()
        if alone:
            self._log.warning("no other member is alive, trying seeds=%s", ",".join(seeds))
        try:
            count = await self._cluster.join(seeds)
        except JoinError as error:
            level = logging.WARNING if alone else logging.DEBUG
            self._log.log(level, "seeds do not answer error=%s", Value(error))
        else:
            self._log.info("joined through seeds nodes=%d", count)

    async def _missing(self) -> list[str]:
        """Return the seeds that resolve neither to a live member nor to this agent."""
        known = {
            (member.addr, member.port)
            for member in self._cluster.members()
            if member.status is MemberStatus.ALIVE
        }
        return [seed for seed in self.addresses if not known & await self._resolve(seed)]

    async def _resolve(self, seed: str) -> set[Address]:
        try:
            found = await resolve(seed, self._cluster.local_address[1])
        except (ConfigError, OSError):
            return set()
        return {(plain_ip(ip), port) for ip, port in found}

    def _alone(self) -> bool:
        return not any(
            member.status is MemberStatus.ALIVE and member.name != self._cluster.config.name
            for member in self._cluster.members()
        )
