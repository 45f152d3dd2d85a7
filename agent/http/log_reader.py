"""Reads the event log for one HTTP client. The feed and the streams both use it.

A client has no queue, only a cursor. So it loses nothing that the log still has, however far it falls
behind, and it gets a `Gap` for the rest.
"""

lazy from collections.abc import Iterator

from agent.http.shared_json import shared_json
from gossip.consul_events import fired_event
from gossip.events import Gap, UserEvent
lazy from agent.http.endpoint import Call
lazy from gossip.serf.event_log.entries import Entry

__all__ = ["BATCH", "LogReader"]

BATCH = 256
"""Entries read before other tasks may run."""
NEAR = 32
"""A reader of one name scans up to this many entries. So one that keeps up never needs the index."""


class LogReader:
    """The position of one request in the log. It applies ``?name=`` and the token's current rights.

    Args:
        call: the request.
        cursor: where to begin. An empty text stands for the oldest entry.
        listable: keep to the events that ``/v1/event/list`` can show. Large events are omitted.
            After a cursor that the log does not know, reading begins at this start of the agent,
            because the client has probably had the events of earlier starts.

    Attributes:
        cursor: after the last entry that was yielded or omitted.
        is_behind: whether another `read` should follow without waiting.
    """

    def __init__(self, call: Call, cursor: str, *, listable: bool) -> None:
        self._call = call
        self._name = call.get("name")
        self._listable = listable
        self._log = call.agent.cluster.feed
        self._late_tags = call.agent.user_events.late_tags
        self._shared = shared_json(self._log)
        self.cursor = cursor
        self.is_behind = False

    def read(self) -> Iterator[Entry]:
        """Yield the client's entries of the next batch. The caller may stop early, but not await.

        Reading stops before an event that is held for its tags, so that the order is kept.
        """
        self.is_behind = True
        if self._listable and self.cursor and self._log.position(self.cursor) is None:
            self.cursor = self._log.start
            yield Gap(0, cursor=self.cursor)
        batch = self._next_batch()
        if batch is None:
            return
        for entry in batch:
            if self._late_tags.is_held(entry):
                self.is_behind = False
                return
            self.cursor = entry.cursor or ""
            if not isinstance(entry, UserEvent) or self._is_wanted(entry):
                yield entry
        self.cursor = self.cursor or self._log.end
        self.is_behind = len(batch) == BATCH

    async def wait(self, seconds: float) -> bool:
        """Wait until `read` may have something. Return False after `seconds`."""
        return await self._late_tags.wait(self.cursor, seconds)

    def _next_batch(self) -> list[Entry] | None:
        """Return the next entries that may be wanted, or None if that needs another turn."""
        if not self._name or self._log.unread(self.cursor) <= NEAR:
            return self._log.read(self.cursor, BATCH)
        # A held event of any name stops the reader, with the cursor of the entry before it.
        held = self._late_tags.held_positions()
        stops = [*held, *(position - 1 for position in held)]
        return self._log.read_named(self._name, self.cursor, BATCH, stops)

    def _is_wanted(self, event: UserEvent) -> bool:
        if (self._listable and event.large) or self._late_tags.is_skipped(event):
            return False
        rights = self._call.rights
        if not self._name and (rights is None or rights.management):
            return True
        name = self._shared.get(("name", event.cursor), lambda: fired_event(event).name)
        return self._name in {"", name} and (rights is None or rights.reads("event", name))
