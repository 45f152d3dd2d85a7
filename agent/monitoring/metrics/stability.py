"""``StableSince`` of the autopilot report: when a server's status or health last changed."""

from datetime import UTC, datetime
from typing import Any
lazy from collections.abc import Iterable

lazy from agent.pools.history import History

__all__ = ["Stability"]


class Stability:
    """Remembers the last change, the health and the date of each server in the last report."""

    def __init__(self) -> None:
        self._known: dict[str, tuple[object, bool, datetime]] = {}

    def stamp(self, servers: Iterable[dict[str, Any]], history: History) -> None:
        """Add ``StableSince`` to each. A change of health alone is dated when it is noticed."""
        known, self._known, now = self._known, {}, datetime.now(UTC)
        for server in servers:
            name, healthy = server["Name"], server["Healthy"]
            seen, was_healthy, since = known.get(name, (None, healthy, now))
            change = history.last(name)
            if change is not None and change != seen:
                since = datetime.fromisoformat(history.time_of(change))
            elif healthy != was_healthy:
                since = now
            self._known[name] = change, healthy, since
            server["StableSince"] = f"{since:%Y-%m-%dT%H:%M:%SZ}"
