"""Bounded event queues that mark where a slow consumer lost events."""

import asyncio
import logging
from collections import deque
from typing import Self
lazy from collections.abc import AsyncIterator, Callable
lazy from types import TracebackType

from gossip.errors import LimitError
from gossip.events import Gap, OptInEvent

__all__ = ["Subscription"]

logger = logging.getLogger(__name__)


class Subscription[Item]:
    """An async iterator of events in order, with a `Gap` where events were dropped.

    It ends when the publisher closes, on `close`, or with its ``async with`` block. An open
    subscription buffers up to `limit` events even if it is never read.

    Args:
        limit: events kept for a slow consumer.
        on_close: called when it ends.
        on_missed: called each time an event is dropped.
        kinds: classes of events that are wanted; None for all but `gossip.events.OptInEvent`.

    Raises:
        LimitError: `limit` is below 1.
        TypeError: an argument has the wrong type. Checking here protects the publisher.
    """

    def __init__(
        self,
        limit: int,
        on_close: Callable[[Subscription[Item]], None],
        on_missed: Callable[[], None] | None = None,
        kinds: tuple[type[Item], ...] | None = None,
    ) -> None:
        if not isinstance(limit, int):
            raise TypeError(f"limit is {type(limit).__name__}, not int")
        if limit < 1:
            raise LimitError(f"limit {limit} is below 1: no event could be kept")
        if on_missed is not None and not callable(on_missed):
            raise TypeError(f"on_missed is {type(on_missed).__name__}, not a function")
        if kinds is not None:
            try:
                isinstance(None, kinds)
            except TypeError:
                raise TypeError(f"kinds {kinds!r} are not a tuple of classes") from None
        self._limit = limit
        self._on_close = on_close
        self._on_missed = on_missed
        self._kinds = kinds
        self._items: deque[Item | Gap] = deque()
        self._missed = 0
        self._ready = asyncio.Event()
        self._closed = False

    def __aiter__(self) -> AsyncIterator[Item | Gap]:
        return self

    async def __anext__(self) -> Item | Gap:
        while not self._items and not self._missed:
            if self._closed:
                raise StopAsyncIteration
            self._ready.clear()
            await self._ready.wait()
        if self._items:
            return self._items.popleft()
        missed, self._missed = self._missed, 0
        return Gap(missed)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    @property
    def is_filling(self) -> bool:
        """Whether the queue is over half full."""
        return 2 * len(self._items) > self._limit and not self._closed

    @property
    def is_full(self) -> bool:
        """Whether the next event would be dropped."""
        return len(self._items) >= self._limit

    def take_queued(self, most: int) -> list[Item | Gap]:
        """Return up to `most` events that are queued now, without waiting."""
        return [self._items.popleft() for _ in range(min(most, len(self._items)))]

    def close(self) -> None:
        """End the iteration after the queued events."""
        if not self._closed:
            self._closed = True
            self._ready.set()
            self._on_close(self)

    def takes(self, kind: type) -> bool:
        """Whether events of this class are wanted."""
        if self._kinds is None:
            return not issubclass(kind, OptInEvent)
        return issubclass(kind, self._kinds)

    def publish(self, event: Item) -> None:
        """Queue an event that matches `kinds`, or count it as missed if the queue is full."""
        if not self.takes(type(event)):
            return
        if self.is_full:
            self._missed += 1
            if self._on_missed is not None:
                try:
                    self._on_missed()
                except Exception:  # other subscribers must still get the event
                    logger.exception("on_missed of a subscription failed")
        else:
            if self._missed:
                self._items.append(Gap(self._missed))
                self._missed = 0
            self._items.append(event)
        self._ready.set()
