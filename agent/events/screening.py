"""Decides which user events this agent hides, and what its receipts say.

The core asks both questions in the middle of an input, so they only compute an answer. The agent
acts on a hidden event afterwards, in `Screening._read_hidden`.
"""

import asyncio
import logging
from contextlib import suppress
lazy from collections.abc import Callable, Iterable

from agent.events.late_tags import LateTags
from agent.logs.lines import Value
from gossip.consul_events import (
    EVENT_PREFIX,
    INTERNAL_PREFIX,
    EventError,
    fired_event,
    select_event,
)
from gossip.delivery.event_feed import EventFeed
from gossip.errors import WireError
from gossip.handlers.ids import KnownIds
from gossip.handlers.outcomes import failure, skipped_for_tags
from gossip.wire.receipt import Receipt, ReceiptState
from gossip.wire.user_event import NEW_LEADER
lazy from agent.model.entries import ServiceEntry
lazy from gossip.consul_events import FiredEvent
lazy from gossip.events import UserEvent

__all__ = ["Screening"]

log = logging.getLogger(__name__)

_INTERNAL, _REPEAT, _FILTERED, _OTHER_TAGS = "internal", "repeat", "filtered", "other tags"
_ID_FOR_OTHERS = failure("it skipped the event, because its ID was first fired for other members")


class Screening:
    """The agent's rules for user events.

    Args:
        node_name: matched against node filters.
        services: given an event's name, returns the services that are matched against its filters.
        outcome_of: returns the outcome of the handlers for a logged event.
        sends_stderr: whether receipts may include a failed handler's standard error.
        on_new_leader: called when a server announces that it leads.
        on_rollout: gets each event of a rollout and its time, hidden or not, after the core's input.
        has_late_tags: whether a client may set this agent's tags after its start.

    Attributes:
        feed: applies these rules. Pass it to the cluster of the LAN pool.
        ids: finds the events of that feed by ID.
        notes: by gossiped name, the readers of the hidden events that agents send each other.
        late_tags: knows the events that are visible only because their tags may still be set.
    """

    def __init__(
        self,
        node_name: str,
        services: Callable[[str], Iterable[ServiceEntry]],
        *,
        outcome_of: Callable[[UserEvent], Receipt],
        sends_stderr: Callable[[], bool],
        on_new_leader: Callable[[], None],
        on_rollout: Callable[[FiredEvent, float | None], None],
        has_late_tags: bool,
    ) -> None:
        self.notes: dict[str, Callable[[UserEvent], None]] = {}
        self._on_rollout = on_rollout
        self._node_name = node_name
        self._services = services
        self._outcome_of = outcome_of
        self._sends_stderr = sends_stderr
        self._on_new_leader = on_new_leader
        self.feed = EventFeed(
            hides=self._reason_to_hide,
            judges=self._receipt,
            on_hidden=self._read_hidden,
            may_put_off=lambda: not log.isEnabledFor(logging.DEBUG),  # that level shows each event
            has_late_tags=has_late_tags,
        )
        self.ids = KnownIds(self.feed)
        self.late_tags = LateTags(self.feed, lambda event: self._read_hidden(event, _OTHER_TAGS))

    def _reason_to_hide(self, event: UserEvent) -> str:
        """Return one of the four reasons above, or the error of a damaged event, or nothing."""
        if not event.name.startswith(INTERNAL_PREFIX):
            return ""
        if not event.name.startswith(EVENT_PREFIX):
            return _INTERNAL
        if self.ids.is_repeat(event):
            return _REPEAT
        try:
            if (fired := fired_event(event)).rollout:
                asyncio.get_running_loop().call_soon(self._on_rollout, fired, event.fired_at)
            if not self._is_for_us(event):
                return _FILTERED
            if fired.node_filter and self.ids.earlier_part(event):
                return _REPEAT
            is_visible = self.feed.has_tags_for(fired) or self.late_tags.hold_next(fired)
            return "" if is_visible else _OTHER_TAGS
        except (WireError, EventError) as error:
            return str(error)

    def _read_hidden(self, event: UserEvent, reason: str) -> None:
        if event.name == NEW_LEADER:
            self._on_new_leader()
        elif reason == _FILTERED and (read := self.notes.get(event.name)):
            read(event)
        elif reason == _INTERNAL:
            log.warning("unknown internal event name=%s", Value(event.name))
        elif reason == _OTHER_TAGS:
            name = Value(event.name.removeprefix(EVENT_PREFIX))
            log.info("event skipped, because it is for this agent's former tags name=%s", name)
        elif reason not in {_REPEAT, _FILTERED}:
            log.warning("event dropped name=%s error=%s", Value(event.name), Value(reason))

    def _receipt(self, logged: UserEvent, handled: bool) -> Receipt:  # noqa: FBT001 - as `judges`
        """Return this agent's receipt for an event. A repeat has the receipt of the first copy."""
        visible: UserEvent | None = logged
        if logged.cursor is None:
            is_for_us = False
            with suppress(WireError, EventError):
                is_for_us = self._is_for_us(logged)
            if not is_for_us:
                return Receipt(ReceiptState.FILTERED)
            visible = self.ids.visible_copy(logged)
            if visible is None and (fired := fired_event(logged)).tag_selector:
                has_tags = self.feed.has_tags_for(fired)
                if has_tags and self._was_first_for_others(logged, fired):
                    return _ID_FOR_OTHERS
                return skipped_for_tags(has_them_now=has_tags)
            if visible and self.feed.withholds(visible):
                return Receipt(ReceiptState.PENDING)
        outcome = Receipt(ReceiptState.RECEIVED)
        if handled:
            outcome = self._outcome_of(visible) if visible else Receipt(ReceiptState.FAILED)
        if visible and outcome.state is ReceiptState.RECEIVED:
            if self.late_tags.is_held(visible):
                return Receipt(ReceiptState.PENDING)
            if self.late_tags.is_skipped(visible):
                return skipped_for_tags(has_them_now=self.feed.has_tags_for(fired_event(visible)))
        # Our own clients get no standard error either, since they may be on another machine.
        return outcome if self._sends_stderr() else Receipt(*outcome, newer=outcome.newer)

    def _was_first_for_others(self, logged: UserEvent, fired: FiredEvent) -> bool:
        """Whether the filters of an earlier event with the same ID left this agent out."""
        with suppress(WireError, EventError):
            return not all(map(self._is_for_us, self.ids.copies(logged.name, fired.id.encode())))
        return False

    def _is_for_us(self, event: UserEvent) -> bool:
        return select_event(event, self._node_name, self._services(event.name)) is not None
