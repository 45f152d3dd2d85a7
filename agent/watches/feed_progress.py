"""Follows ``/v1/event/feed`` for ``gossip watch``, so that a busy handler loses no event.

    ask for the feed's end  ->  read the list once  ->  read the feed from that end

The first run gets the list, as with Consul. A cursor that the agent does not know starts these steps
again, because the feed would replay its whole log. An agent without a feed is asked for its list.
"""

from typing import Any
from urllib.parse import urlencode

from agent.events.rendering import id_index
from agent.watches.pacing import NO_PROGRESS
from agent.watches.progress import AnswerError, News, Progress, as_line, event_key, parse
lazy from agent.model.watches import Plan

__all__ = ["FeedProgress"]

FEED = "/v1/event/feed"
PAGE = 256
"""The most events of one run."""
_FEED_FIELDS = frozenset({"Cursor", "Kind", "Origin", "Run", "Seq", "FiredAt"})
"""The fields that events in the list lack."""


class FeedProgress(Progress):
    """The state of one event watch."""

    def __init__(self, plan: Plan, *, wait: float) -> None:
        super().__init__(plan, wait=wait)
        self._has_feed = True
        self._cursor = ""
        self._listed: set[str] | None = None  # keys that the feed may repeat; None before the list

    def target(self) -> str:
        """Return the path and query of the next request."""
        if not self._is_at_feed:
            return super().target()
        query = [("after", self._cursor or "now"), *self._plan.query]
        if self._cursor:
            query += [("limit", str(PAGE)), ("wait", f"{self._wait:g}s")]
        return f"{FEED}?{urlencode(query, errors='surrogateescape')}"

    def fall_back(self) -> bool:
        """Use the list from now on, if it was the feed that the agent refused."""
        was_at_feed, self._has_feed = self._is_at_feed, False
        return was_at_feed

    def answered(self, index: int, body: bytes, elapsed: float) -> News | None:
        """Process a response and return its news, if any."""
        if not self._is_at_feed:
            news = super().answered(index, body, elapsed)
            if self._has_feed:
                self._listed = set(map(event_key, news.value)) if news else set()
                self._index, self.pause = 0, 0.0
            return news
        try:
            page = parse(body)
            events = self._take(page["Entries"], str(page["Cursor"]))
            index = id_index(events[-1]["ID"]) if events else 0
        except KeyError, TypeError, ValueError, AttributeError:
            raise AnswerError("the answer is not a page of events") from None
        self._failures = 0
        is_idle = self._listed is not None and not page["Entries"] and elapsed < NO_PROGRESS
        self.pause = NO_PROGRESS if is_idle else 0.0
        return News(index, events, as_line(events)) if events else None

    @property
    def _is_at_feed(self) -> bool:
        return self._has_feed and (not self._cursor or self._listed is not None)

    def _take(self, entries: list[dict[str, Any]], cursor: str) -> list[dict[str, Any]]:
        """Return the new events of a page, and count its losses."""
        events = []
        self._cursor = cursor
        for entry in entries if self._listed is not None else ():
            if entry["Kind"] == "gap" and entry["Count"] is None:
                self.has_gap = True
                self._cursor, self._listed = "", None
                break
            if entry["Kind"] != "event":
                self.missed += entry.get("Count", 0)
            elif self._listed and event_key(entry) in self._listed:
                self._listed.remove(event_key(entry))
            else:
                events.append({key: entry[key] for key in entry if key not in _FEED_FIELDS})
                self._last_event = event_key(entry)
        return events
