"""Reads a member's event log from a cursor. Every reader that can resume is built on this."""

import asyncio
import logging
from collections import deque
from contextlib import contextmanager
from typing import Any
lazy from collections.abc import (
    AsyncGenerator,
    Callable,
    Collection,
    Container,
    Iterable,
    Iterator,
    Mapping,
)

from gossip.arguments import checked_text
from gossip.delivery.subscriptions import Subscription
from gossip.errors import GossipError
from gossip.events import EventsMissed, UserEvent
from gossip.serf.event_log.entries import check_cursor
from gossip.serf.event_log.log import EventLog, Visibility
from gossip.system.log_values import Value
from gossip.system.waiters import Waiters
from gossip.wire.receipt import Receipt, ReceiptState
lazy from gossip.config import Config
lazy from gossip.consul_events import FiredEvent
lazy from gossip.delivery.event_names import EventNames
lazy from gossip.serf.event_log.entries import Entries, Entry, Extent, Numbered

__all__ = ["NOW", "OLDEST", "EventFeed", "LogSubscription"]

logger = logging.getLogger(__name__)

NOW = "now"
"""Stands for the cursor after the newest entry."""
OLDEST = "oldest"
"""Stands for the cursor before the oldest entry, as an empty text does."""
PAGE = 256
"""Entries that a subscription reads before it lets other tasks run."""
MAX_FORMER_TAGS = 64
"""Earlier tags of this member that are kept, for the events that arrived under them."""
TAG_WAIT = 30.0
"""Seconds from its start in which an application may still be about to set its tags."""


class EventFeed:
    """The entries of a cluster's log: `UserEvent`, `EventsMissed` and `Gap`, each with a cursor.

    The core calls `hides` and `judges` in the middle of an input, so they must have no effects.

    Args:
        hides: returns a reason to hide an event, or an empty text. It is asked once about each.
            If it raises, the event is hidden and reported as missed.
        judges: returns this member's receipt for a delivered event. Its second argument says
            whether the sender wants the outcome of handlers.
        on_hidden: gets each event that `hides` hid, with the reason, after the node's input.
        may_put_off: whether the log's write may be put off while nobody waits for its entries.
            `follow` and subscriptions without a cursor do not count as waiting; see `awaited`.
        has_late_tags: whether tags may be set only after the start; see `wait_for_tags`.

    Attributes:
        on_wanted: called when somebody begins to wait for withheld entries.
        on_shown: gets each visible event just before it is logged, in the middle of an input.
    """

    def __init__(
        self,
        *,
        hides: Callable[[UserEvent], str] | None = None,
        judges: Callable[[UserEvent, bool], Receipt] | None = None,
        on_hidden: Callable[[UserEvent, str], None] = lambda _event, _reason: None,
        may_put_off: Callable[[], bool] | None = None,
        has_late_tags: bool = True,
    ) -> None:
        self._may_put_off = may_put_off
        self._has_late_tags = has_late_tags
        self.on_wanted: Callable[[], None] = lambda: None
        self.on_shown: Callable[[UserEvent], None] | None = None
        self.hides = hides
        self.judges = judges
        self._on_hidden = on_hidden
        self._hidden: deque[tuple[UserEvent, str]] = deque()  # until `report`
        self._listeners: dict[asyncio.Event, None] = {}  # ordered, for reproducible runs
        self._entries: Entries | None = None
        self._indexes: EventNames | None = None
        self._start = 0
        self._released: Extent = 0, 0
        self._wanted: Extent = 0, 0
        self._waiters: Waiters[None] = Waiters()
        self._followers: Waiters[None] = Waiters()
        self._senders: Waiters[None] = Waiters()
        self._awaiting = 0  # open `awaited` blocks
        self._closed = False
        self._tags: Mapping[str, str] = {}
        self._settled_tags: dict[str, str] = {}  # see `wait_for_tags`
        self._tags_due_at = 0.0
        self._tag_waiters: Waiters[None] = Waiters()
        self._former_tags: deque[tuple[int, Mapping[str, str]]] = deque(maxlen=MAX_FORMER_TAGS)

    @property
    def is_open(self) -> bool:
        """Whether the cluster has started."""
        return self._entries is not None

    @property
    def start(self) -> str:
        """The cursor after the entries of earlier starts."""
        return self._log.cursor(self._start)

    @property
    def end(self) -> str:
        """The cursor after the newest released entry."""
        return self._log.cursor(self._until)

    @property
    def logged(self) -> int:
        """The position after the newest entry, even if that is withheld."""
        return self._log.end

    @property
    def first(self) -> int:
        """The position before the oldest entry that `read` still has."""
        return self._log.first

    @property
    def end_position(self) -> int:
        """The position of `end`."""
        return self._until

    def cursor(self, position: int) -> str:
        """Return the cursor after this many entries."""
        return self._log.cursor(position)

    def position(self, cursor: str) -> int | None:
        """Return the number of entries before a cursor, or None if it is not of this log.

        Raises:
            CursorError: it is malformed.
        """
        return self._log.position(cursor)

    def read(self, after: str = "", limit: int = 1000) -> list[Entry]:
        """Return the entries after a cursor, or from the oldest. A `Gap` comes first if some are gone.

        Raises:
            CursorError: it is malformed.
        """
        return self._log.read(after, self._until, limit)

    def unread(self, after: str) -> int:
        """Return how many entries `read` has after a cursor, besides a `Gap`."""
        position, _ = self._log.resume(after)
        return max(self._until - position, 0)

    def read_named(
        self, name: str, after: str, limit: int, also: Iterable[int] = ()
    ) -> list[Entry] | None:
        """Like `read`, but skip most events of other names, at no cost; see `EventNames.read`.

        Return None if the index needs more work. Let other tasks run, and call again.
        """
        if not self._names.catch_up():
            return None
        return self._names.read(name, after, self._until, limit, also)

    def events_named(self, names: Collection[str]) -> list[UserEvent]:
        """Return those of `events` that were gossiped under one of these names."""
        return self._names.events(names)

    def unexpired(self, name: str | None = None) -> Iterator[Numbered]:
        """Yield the unexpired entries, or the events with a gossiped name, as `events` does."""
        return self._log.unexpired() if name is None else self._names.unexpired([name])

    @property
    def size(self) -> int:
        """The number of entries that the log has, hidden ones too."""
        return len(self._log)

    def is_reported_missed(self, event: UserEvent) -> bool:
        """Whether a logged event counts as missed, because `hides` has failed for it."""
        return self._log.is_reported_missed(event)

    def events(self) -> Iterator[UserEvent]:
        """Yield the log's events, newest first, hidden and withheld ones too. Do not await in between."""
        return self._log.events()

    @property
    def appended(self) -> int:
        """The number of entries that this process has appended or loaded, hidden ones too."""
        return self._log.appended

    def newest(self, count: int) -> Iterable[Entry]:
        """Return what is left of the last `count` entries appended; see `Entries.newest`."""
        return self._log.newest(count)

    def withholds(self, event: UserEvent) -> bool:
        """Whether `read` does not return a logged event yet. If so, its write is hurried."""
        is_withheld = event.cursor is not None and (self.position(event.cursor) or 0) > self._until
        if is_withheld:
            self._want()
        return is_withheld

    def has_tags_for(self, event: FiredEvent, position: int | None = None) -> bool:
        """Whether this member has the tags that an event asks for, or had them at its `position`.

        So a handler that changes a tag does not cancel the events that wait behind it. The events
        of earlier starts are judged by the tags of this one: the machine may have a new purpose.
        """
        selector = event.tag_selector
        if selector is None or selector.selects(self._tags):
            return True
        if position is None:
            return False
        former = next((tags for until, tags in self._former_tags if until >= position), None)
        return former is not None and selector.selects(former)

    def expects_tags_for(self, event: FiredEvent) -> bool:
        """Whether `wait_for_tags` would wait for an event whose tags this member lacks."""
        if event.tag_selector is None or asyncio.get_running_loop().time() >= self._tags_due_at:
            return False
        return event.tag_selector.may_select(self._settled_tags)

    def settle_tags(self, *, but: Container[str]) -> None:
        """Let no event wait for other values of the present tags, except for some keys."""
        self._settled_tags = {key: value for key, value in self._tags.items() if key not in but}

    async def wait_for_tags(
        self,
        event: FiredEvent,
        position: int,
        between: Callable[[str, int], Iterable[FiredEvent]],
    ) -> None:
        """Give an application time to set the tags that an event asks for, if it has just started.

        It may call `set_tags` only after its join, which has already fetched the events. Until then
        a tag may be missing, or a placeholder. The wait holds up the handler's later events, which
        `between` yields, so it ends once a settled tag rules the event out. A tag is settled
        while it has a value that one of those events asks for. A change settles nothing, because
        the application may set a tag in steps, such as ``warming`` and then ``ready``.
        """
        selector = event.tag_selector
        left = self._tags_due_at - asyncio.get_running_loop().time()
        if selector is None or left <= 0:
            return

        def is_decided() -> bool:
            return selector.selects(self._tags) or not selector.may_select(self._settled_tags)

        def read_on() -> bool:
            nonlocal position
            for later in between(self.cursor(position), self._until):
                where = later.tag_selector.where if later.tag_selector else ()
                self._settled_tags |= {
                    key: value for key, value in self._tags.items() if f"{key}={value}" in where
                }
            position = self._until
            return is_decided()

        await self._tag_waiters.until(None, lambda: is_decided() or read_on(), left)

    def listen(self, listener: asyncio.Event) -> None:
        """Set an event whenever entries are released, until `unlisten`."""
        self._listeners[listener] = None
        self._want()

    def unlisten(self, listener: asyncio.Event) -> None:
        """Undo `listen`."""
        self._listeners.pop(listener, None)

    @contextmanager
    def awaited(self) -> Iterator[None]:
        """Put off no write during the block, because a client waits for new events."""
        self._awaiting += 1
        try:
            self._want()
            yield
        finally:
            self._awaiting -= 1

    async def wait(self, after: str = "", seconds: float | None = None) -> bool:
        """Wait until `read` has something. Return False after `seconds`, or if the cluster closes."""
        self._want()
        await self._waiters.until(None, lambda: self._closed or bool(self.read(after, 1)), seconds)
        return bool(self.read(after, 1))

    async def stored(self) -> None:
        """Wait until the entries that the log has now are released."""
        extent = self._log.extent
        self._want()
        while extent > self._released and not self._closed:
            await self._waiters.wait(None)

    async def released(self, extent: Extent) -> None:
        """Wait for the release of an extent as its sender, who waits for the sync too.

        Unlike `stored`, this does not count for `is_awaited`, so the release may come with the sync.
        """
        if extent > self._released:
            self.on_wanted()
        while extent > self._released and not self._closed:
            await self._senders.wait(None)

    async def follow(self, after: str) -> AsyncGenerator[Entry]:
        """Yield the released entries after a cursor until the cluster closes. It hurries no write."""
        while True:
            page = self.read(after, PAGE)
            for entry in page:
                after = entry.cursor or ""
                yield entry
            if len(page) == PAGE:
                await asyncio.sleep(0)
            elif self._log.position(after) == self._until:
                if self._closed:
                    return
                await self._followers.wait(None)

    def _want(self) -> None:
        if self._may_put_off is None or not self.is_open:
            return
        if self._log.extent > max(self._wanted, self._released):
            self._wanted = self._log.extent
            self.on_wanted()

    @property
    def _log(self) -> Entries:
        if self._entries is None:
            raise GossipError("the cluster has not been started")
        return self._entries

    @property
    def _names(self) -> EventNames:
        if self._indexes is None:
            self._indexes = EventNames(self._log)
        return self._indexes

    @property
    def _until(self) -> int:
        return max(self._released[1], self._log.first)

    # Called by the cluster

    def new_log(self, config: Config, nonce: bytes) -> EventLog:
        """Return an empty log that puts its questions to this feed."""
        self._tags = config.tags
        return EventLog(
            config,
            nonce,
            screens=self._screen if self.hides else None,
            withholds=self.withholds,
            judges=self._judge if self.judges else None,
        )

    def open(self, log: EventLog) -> None:
        """Let readers use that log, once its file is loaded."""
        self._entries = log.entries
        self._indexes = None
        self._start = log.entries.end
        self._released = log.entries.extent
        if self._has_late_tags:
            self._tags_due_at = asyncio.get_running_loop().time() + TAG_WAIT
        self._wake()

    def note_tags(self, tags: Mapping[str, str]) -> None:
        """Note that this member has other tags from now on."""
        former = self._former_tags
        if not former or former[-1][0] < self.logged:  # or no event arrived under the old ones
            former.append((self.logged, self._tags))
        self._settled_tags = {
            key: value for key, value in self._settled_tags.items() if tags.get(key) == value
        }
        self._tags = tags
        self._tag_waiters.wake(None)

    def is_awaited(self) -> bool:
        """Whether somebody waits, or may wait, for the withheld entries."""
        return (
            self._may_put_off is None
            or not self._may_put_off()
            or self._wanted > self._released
            or bool(self._awaiting or self._listeners or self._waiters)
        )

    def report(self) -> None:
        """Pass the hidden events to `on_hidden`."""
        while self._hidden:
            try:
                self._on_hidden(*self._hidden.popleft())
            except Exception:  # the driver must go on
                logger.exception("the function that reads hidden events failed")

    def _screen(self, event: UserEvent) -> Visibility:
        try:
            reason = self.hides(event) if self.hides else ""
        except Exception:  # it runs inside the protocol
            text = "an event counts as missed, because its filter failed name=%s"
            logger.exception(text, Value(event.name))
            return Visibility.UNKNOWN
        if not reason:
            if self.on_shown is not None:
                self.on_shown(event)
            return Visibility.SHOWN
        self._hidden.append((event, reason))
        return Visibility.HIDDEN

    def _judge(self, event: UserEvent, handled: bool) -> Receipt:  # noqa: FBT001 - as `judges`
        try:
            assert self.judges is not None  # noqa: S101 - see `new_log`
            return self.judges(event, handled)
        except Exception:  # it runs inside the protocol
            logger.exception("the function that gives receipts failed")
            return Receipt(ReceiptState.FAILED)

    def release(self, extent: Extent) -> None:
        """Let readers get the entries up to an extent."""
        if extent > self._released:
            self._released = extent
            self._wake()

    def _wake(self) -> None:
        # Followers run first, so that a caller of `stored` finds the entries in their copy too.
        self._followers.wake(None)
        self._waiters.wake(None)
        self._senders.wake(None)
        self._tag_waiters.wake(None)
        for listener in self._listeners:
            listener.set()

    def has_released(self, extent: Extent) -> bool:
        """Whether the entries up to an extent are released."""
        return extent <= self._released

    def close(self) -> None:
        """End all waits."""
        self._closed = True
        self._waiters.wake(None)
        self._senders.wake(None)
        self._followers.wake(None)


class LogSubscription(Subscription[Any]):
    """A subscription that takes user events from the log, after a cursor.

    It needs no queue for them, so a slow consumer loses only what expires. Other classes in `kinds`
    are queued as usual.

    Raises:
        CursorError: `after` is malformed.
    """

    def __init__(
        self,
        feed: EventFeed,
        after: str,
        limit: int,
        on_close: Callable[[Subscription[Any]], None],
        *,
        on_missed: Callable[[], None] | None,
        kinds: tuple[type[Any], ...] | None,
    ) -> None:
        super().__init__(limit, on_close, on_missed, kinds or (UserEvent,))
        after = "" if checked_text("after", after) == OLDEST else after
        if after not in {"", NOW}:
            check_cursor(after)
        self._feed = feed
        self._after = feed.end if after == NOW and feed.is_open else after
        self._last: int | None = None  # the position at which it was closed
        self._page: deque[Entry] = deque()
        self._is_behind = False
        feed.listen(self._ready)
        self._ready.set()

    async def __anext__(self) -> Any:
        while not (self._items or self._missed):
            if self._is_behind and not self._page and not self._closed:
                await asyncio.sleep(0)
            if not self._page and (self._ready.is_set() or self._is_behind or self._closed):
                self._ready.clear()
                self._read()
            while self._page:
                entry = self._page.popleft()
                if not isinstance(entry, UserEvent) or isinstance(entry, self._kinds or ()):
                    return entry
            if self._closed and not self._is_behind:
                break
            if not (self._is_behind or self._items):
                await self._ready.wait()
        return await super().__anext__()

    def _read(self) -> None:
        feed = self._feed
        if not feed.is_open:
            return
        if self._after == NOW:
            self._after = feed.start
        page = feed.read(self._after, PAGE)
        if self._last is not None:
            page = [one for one in page if (feed.position(one.cursor or "") or 0) <= self._last]
        self._is_behind = len(page) == PAGE
        if page:
            self._page += page
            self._after = page[-1].cursor or ""

    def close(self) -> None:
        """End the iteration after the entries that the log has now."""
        feed = self._feed
        if not self._closed:
            self._last = feed.position(feed.end) if feed.is_open else -1
            feed.unlisten(self._ready)
        super().close()

    def publish(self, event: Any) -> None:
        """Queue an event that is not in the log."""
        if not isinstance(event, UserEvent | EventsMissed):
            super().publish(event)
