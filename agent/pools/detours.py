"""Tells general packet loss from a blocked path.

A member is on a *detour* while it answers probes only through a relay or over TCP. A firewall or a
broken link keeps the same members on a detour until the repair. Under packet loss, the detours of
different members begin and end all the time.
"""

from collections import deque
from typing import NamedTuple
lazy from collections.abc import Mapping, Sequence

from gossip.swim.evidence import Path

__all__ = ["SAMPLE_INTERVAL", "Detours", "Loss"]

SAMPLE_INTERVAL = 3.0
"""Seconds between two looks at the paths. Shorter detours may go unnoticed."""
MAX_ENDED = 256
"""Ended detours that are remembered."""
MIN_ENDED = 3
"""Recently ended detours that suggest loss."""
WINDOW = 120.0
"""Seconds for which an ended detour counts. In a large pool, it counts for two rounds."""
LASTING_ROUNDS = 10
"""Rounds of probes after which chance no longer explains a detour."""
RECENT_PROBES = 40
"""Probes over which loss is measured."""
MIN_MISSED = 4
"""Recent probes without a direct answer. Fewer are not worth a warning."""
_DETOURS = frozenset({Path.RELAYED, Path.TCP})


class Loss(NamedTuple):
    """Of the last `probes`, so many `missed` their direct answer."""

    missed: int
    probes: int


class _Ended(NamedTuple):
    member: str
    began_at: float
    ended_at: float


class Detours:
    """The detours of one pool. Call `sample` every `SAMPLE_INTERVAL` while there are any."""

    def __init__(self, probe_interval: float, probe_timeout: float) -> None:
        self._probe_interval = probe_interval
        self._probe_timeout = probe_timeout
        self._peers = 0
        self._began_at: dict[str, float] = {}
        self._ended: deque[_Ended] = deque(maxlen=MAX_ENDED)

    @property
    def are_open(self) -> bool:
        """Whether any member was on a detour at the last sample."""
        return bool(self._began_at)

    def sample(self, paths: Mapping[str, Path], now: float) -> None:
        """Note how each member answered its last probe."""
        for name, began_at in self._began_at.items():
            if paths.get(name) is Path.DIRECT:
                self._ended.append(_Ended(name, began_at, now))
        self._peers = len(paths)
        self._began_at = {
            name: self._began_at.get(name, now) for name, path in paths.items() if path in _DETOURS
        }

    def loss(self, probe_seconds: Sequence[float], now: float) -> Loss | None:
        """Return the general loss, if any. `probe_seconds` has the probes' lengths, oldest first."""
        recent = probe_seconds[-RECENT_PROBES:]
        missed = sum(seconds >= self._probe_timeout for seconds in recent)
        if missed < MIN_MISSED or not self.are_scattered(now):
            return None
        return Loss(missed, len(recent))

    def are_scattered(self, now: float, seconds: float = WINDOW) -> bool:
        """Tell whether the detours of different members have lately begun and ended in turn."""
        window = max(seconds, 2 * self._round)
        ended = [detour for detour in self._ended if now - detour.ended_at <= window]
        if len(ended) < MIN_ENDED:
            return False
        if self._peers > 1 and len({detour.member for detour in ended}) == 1:
            return False  # one bad link
        # A repair ends many detours too, but no new ones follow.
        starts = [*self._began_at.values(), *(detour.began_at for detour in ended)]
        return max(starts) >= ended[1].ended_at

    def is_lasting(self, name: str, now: float) -> bool:
        """Tell whether a member's detour has lasted too long for packet loss to explain it."""
        return now - self._began_at.get(name, now) >= LASTING_ROUNDS * self._round

    def confirmed(self, now: float) -> dict[str, float]:
        """Return when each detour began that is older than two rounds, so not one lost packet."""
        return {name: at for name, at in self._began_at.items() if now - at >= 2 * self._round}

    @property
    def _round(self) -> float:
        """The seconds in which every member is probed, and the result sampled, once."""
        return max(self._peers * self._probe_interval, SAMPLE_INTERVAL)
