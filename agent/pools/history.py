"""A pool's journal as the agent serves it: with indexes, wall-clock times and text."""

import asyncio
import time
from collections import deque
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any
lazy from collections.abc import Callable, Hashable

from agent.pools.beginnings import Beginnings
from agent.pools.census import Census
from agent.pools.detours import SAMPLE_INTERVAL, Detours, Loss
from agent.pools.flaps import Episode, Flaps
from gossip.events import MemberStatus
from gossip.stories import HIDDEN, redact, tell
from gossip.swim.detection import false_accusers
from gossip.swim.evidence import State
lazy from gossip.aio import Cluster
lazy from gossip.events import Member
lazy from gossip.swim.evidence import Change

__all__ = ["History"]

CLOCK_STEP = 0.1
"""Seconds by which the wall clock must move against the monotonic one to count as a step."""
MAX_CLOCK_STEPS = 64
"""Steps remembered. Earlier changes are dated with the oldest offset."""
MAX_CENSUSES = 16
"""Readers with different rights whose census is kept."""


class History:
    """The status changes of one pool. A change's index is `base` plus its number."""

    def __init__(self, cluster: Cluster, base: int, *, wan: bool) -> None:
        self.wan = wan
        self._cluster = cluster
        self._base = base
        self._dated = 0
        self._beginnings = Beginnings(cluster)
        self._flaps, self._counted = Flaps(), 0
        self._censuses: dict[Hashable, Census] = {}
        self._censuses_at = 0
        self._detours = Detours(cluster.config.probe_interval, cluster.config.probe_timeout)
        self._live_at: dict[tuple[str, int], str] = {}
        self._live_version: int | None = None
        self._offsets = deque([(0, time.time() - time.monotonic())], MAX_CLOCK_STEPS)

    @property
    def index(self) -> int:
        """The index of the newest change. It grows across restarts too."""
        return self._base + self._cluster.changes_version

    def since(self, index: int) -> list[Change] | None:
        """Return the changes after `index`, oldest first; None if any are lost or it is foreign."""
        changes = self._cluster.changes(index - self._base)
        return changes if len(changes) == self.index - index else None

    def of(self, name: str) -> list[Change]:
        """Return the changes of one member, newest first."""
        return self._cluster.changes_of(name)[::-1]

    def last(self, name: str) -> Change | None:
        """Return a listed member's last change, even if the ring has lost it."""
        self._beginnings.update()
        return self._cluster.last_changes().get(name)

    def beginning(self, change: Change) -> Change:
        """Return the change with which a state began. A refuted suspicion does not interrupt it."""
        self._beginnings.update()
        return self._beginnings.of(change)

    def is_first_sight(self, change: Change) -> bool:
        """See `Beginnings.is_first_sight`."""
        self._beginnings.update()
        return self._beginnings.is_first_sight(change)

    def census(self, shows: Callable[[str], bool] | None = None, rights: Hashable = None) -> Census:
        """Return the members by state. Readers with equal `rights` share it until the next change."""
        key = rights if shows else None
        if self._censuses_at != self.index or len(self._censuses) > MAX_CENSUSES:
            self._censuses_at, self._censuses = self.index, {}
        if key not in self._censuses:
            cluster = self._cluster
            self._censuses[key] = Census(cluster.last_changes(), shows, cluster.changes())
        return self._censuses[key]

    def troubled_accusers(self) -> dict[str, int]:
        """Return the members that keep accusing healthy ones, with their counts, worst first."""
        return self._cluster.troubled_accusers()

    def flapping(self) -> dict[str, Episode]:
        """Return the members that keep failing and returning, without those that have left."""
        self.count_flaps()
        state, gone = self._cluster.state_of, {State.LEFT, State.NONE}
        found = self._flaps.flapping(time.monotonic())
        return {name: episode for name, episode in found.items() if state(name) not in gone}

    def count_flaps(self) -> None:
        """Count the new changes. This must happen before the journal loses them."""
        for change in self._cluster.changes(self._counted):
            self._flaps.add(change)
        self._counted = self._cluster.changes_version

    def successor_of(self, name: str, visible: Callable[[str], bool] | None = None) -> str:
        """Return the live member that has the address of a failed one, or "" if there is none."""
        cluster = self._cluster
        member = cluster.member(name)
        if member is None or cluster.state_of(name) is not State.FAILED:
            return ""
        successor = self.holder_of_address(member)
        return successor if not successor or visible is None or visible(successor) else HIDDEN

    def holder_of_address(self, absent: Member) -> str:
        """Return the live member that has another's gossip address and port, or "" if there is none."""
        cluster = self._cluster
        if self._live_version != cluster.members_version:
            self._live_version = cluster.members_version
            live = (one for one in cluster.members() if one.status is MemberStatus.ALIVE)
            self._live_at = {(one.addr, one.port): one.name for one in live}
        holder = self._live_at.get((absent.addr, absent.port), "")
        return holder if cluster.state_of(holder) is State.ALIVE else ""

    def loss(self) -> Loss | None:
        """Return the extent of general packet loss, if there is any."""
        probes = self._cluster.telemetry().samples["probe"]
        return self._detours.loss(probes.recent, time.monotonic())

    def had_loss(self) -> bool:
        """Tell whether there was general packet loss while the accusations that count were made."""
        return self._detours.are_scattered(time.monotonic(), false_accusers.WINDOW)

    def has_lasting_detour(self, name: str) -> bool:
        """Tell whether a member has missed more direct pings in a row than loss would explain."""
        return self._detours.is_lasting(name, time.monotonic())

    def confirmed_detours(self) -> dict[str, float]:
        """Return since when members have missed their direct pings, unless loss explains it."""
        found = self._detours.confirmed(time.monotonic())
        if found and self.loss():
            return {name: at for name, at in found.items() if self.has_lasting_detour(name)}
        return found

    async def follow_paths(self) -> None:
        """Sample the paths until cancelled. The journal keeps only the last one of each member.

        Sampling pauses while there is no detour, because wake-ups dominate an idle agent's CPU time.
        """
        seen = 0
        while True:
            delay = SAMPLE_INTERVAL
            if not self._detours.are_open:
                paused_at = time.monotonic()
                seen = await self._cluster.internals.detours.wait(seen)
                # Keep the rhythm. A whole interval from now would miss every shorter detour.
                delay -= (time.monotonic() - paused_at) % SAMPLE_INTERVAL
            await asyncio.sleep(delay)
            self._detours.sample(self._cluster.paths(), time.monotonic())

    async def wait(self, index: int, seconds: float | None) -> int:
        """Return the index once it differs from `index`, after `seconds`, or at shutdown."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._cluster.changed(index - self._base)
        return self.index

    def date(self) -> None:
        """Fix the wall-clock time of new changes, so that a later suspend cannot move them."""
        offset = time.time() - time.monotonic()
        if abs(offset - self._offsets[-1][1]) > CLOCK_STEP:
            self._offsets.append((self._dated, offset))
        self._dated = self._cluster.changes_version
        self._beginnings.update()

    def time_of(self, change: Change) -> str:
        """Return the time of a change in RFC 3339."""
        offsets = list(self._offsets)  # long lists are rendered on a thread
        earlier = (offset for after, offset in reversed(offsets) if after < change.number)
        moment = datetime.fromtimestamp(change.at + next(earlier, offsets[0][1]), UTC)
        return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")

    def render_last(self, change: Change, visible: Callable[[str], bool] | None) -> dict[str, Any]:
        """Render a member's last change with its successor. Unlike `render`, not for threads."""
        return self.render(change, visible, self.successor_of(change.member, visible))

    def render(
        self, change: Change, visible: Callable[[str], bool] | None = None, successor: str = ""
    ) -> dict[str, Any]:
        """Return a change as JSON data. Evidence names only the members that are `visible`."""
        if visible is not None:
            change = redact(change, visible)
        story, probe = tell(change, wan=self.wan, successor=successor), change.probe
        moment, beginning = self.time_of(change), self._beginnings.of(change)
        return {
            "Index": self._base + change.number,
            "Time": moment,
            "Since": moment if beginning is change else self.time_of(beginning),
            "FirstSight": self._beginnings.is_first_sight(beginning),
            "Member": change.member,
            "Before": change.before.value,
            "After": change.after.value,
            "Incarnation": change.incarnation,
            "Planned": change.planned,
            "Accusers": list(change.accusers),
            "Source": change.source,
            "Way": change.way.value,
            "Probe": probe
            and {
                "Seconds": round(probe.seconds, 3),
                "TCP": probe.tcp.value,
                "Relays": list(probe.relays),
                "Nacks": list(probe.nacks),
            },
            "Score": change.score,
            "Stalled": round(change.stalled, 3),
            "Text": story.text,
            "Next": story.next,
        }
