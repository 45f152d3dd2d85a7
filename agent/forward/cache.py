"""A bounded cache of the servers' answers, which keeps them current and outlives the servers.

    read --200--> followed --error, no readers--> kept --200 to a later read--> followed
                     |                              |
                     +---- refused (4xx), evicted --+--> dropped

A *followed* entry has a blocking query at a server, and is served as it is. A *kept* entry is read
again when it is next needed, and is served only if that fails. Answers without an index, and those
beyond `MAX_FOLLOWED`, are always kept entries.

The age of an entry counts from a server's last answer, also while it is followed: a blocking query
at a dead server looks the same as one that waits for a change.

The caller supplies the key and the function that asks a server. The key must cover everything that
the answer depends on, including the token.
"""

import asyncio
import logging
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import Any, NamedTuple, cast

from agent.forward.messages import Answer
from gossip.system.tasks import Tasks
from gossip.system.waiters import Waiters

__all__ = ["Cache", "Fetch", "Freshness", "Result"]

log = logging.getLogger(__name__)

MAX_ENTRIES = 4096
MAX_BYTES = 32 * 1024 * 1024
"""Limit on all keys and bodies. The entries that were read longest ago make room."""
MAX_FOLLOWED = 128
"""Limit on followed entries, as each holds a connection to a server."""
IDLE_TIMEOUT = 600.0
"""Seconds without a read after which an entry is no longer followed."""
FRESH = 2.0
"""The default of `Freshness.reuse`."""
PATIENCE = 2.0
"""The default of `Freshness.patience`."""
MIN_WAIT, MAX_WAIT = 1.0, 60.0
"""Bounds of the wait of a follower's blocking query, in seconds."""
PAUSE = 0.05
"""Seconds between a change and a follower's next query, which merges a burst of changes."""

type Fetch = Callable[[int, float], Awaitable[Answer]]
"""Asks a server, given the index and wait of a blocking query. Failures are returned as answers."""


class Freshness(NamedTuple):
    """What a reader demands, in seconds.

    Attributes:
        max_age: ask a server if the entry is this old; 0 always asks.
        stale_if_error: if no server answers, an entry beyond `max_age` is served up to this age.
        patience: how long to wait for a server when an entry could be served instead.
        follows: whether the entry is to be followed from now on.
        reuse: how long a kept entry is served without asking a server again.
    """

    max_age: float = inf
    stale_if_error: float = 0.0
    patience: float | None = None
    follows: bool = True
    reuse: float = FRESH


class Result(NamedTuple):
    """An answer, which must not be modified.

    Attributes:
        age: seconds since a server sent it, if it came from the cache.
        is_stale: no server answered when it was last asked for.
    """

    answer: Answer
    age: float | None = None
    is_stale: bool = False


@dataclass(slots=True)
class _Entry:
    answer: Answer
    confirmed_at: float
    asked_at: float
    read_at: float
    asking: asyncio.Future[Answer] | None = None
    parsed: tuple[Any] | None = None


class Cache:
    """The cached answers of one agent.

    Args:
        recheck_interval: returns the seconds within which a server must see a follower's token
            again. Revoking a token does not wake a blocking query.
    """

    def __init__(self, recheck_interval: Callable[[], float]) -> None:
        self._recheck_interval = recheck_interval
        self._entries: OrderedDict[str, _Entry] = OrderedDict()  # least recently read first
        self._followers: dict[str, asyncio.Task[None]] = {}
        self._changes: Waiters[str] = Waiters()
        self._bytes = 0
        self._clock = asyncio.get_running_loop().time
        self._tasks = Tasks(log)

    async def close(self) -> None:
        """Stop following."""
        await self._tasks.cancel()

    def fresh(self, key: str, freshness: Freshness) -> Result | None:
        """Return the cached answer if it is fresh enough."""
        if (entry := self._touch(key)) is None:
            return None
        age, is_recent = self._age(entry), self._clock() < entry.asked_at + freshness.reuse
        if age < freshness.max_age and (is_recent or key in self._followers):
            return Result(entry.answer, age, entry.asked_at > entry.confirmed_at)
        return None

    async def read(self, key: str, fetch: Fetch, freshness: Freshness) -> Result:
        """Return the cached answer if it is fresh enough or no server answers, else a new one."""
        if result := self.fresh(key, freshness):
            return result
        entry, ask = (
            self._entries.get(key),
            partial(self._ask, key, fetch, follows=freshness.follows),
        )
        if entry is None or self._age(entry) >= max(freshness.max_age, freshness.stale_if_error):
            return Result(await ask())
        # The request outlasts our patience, so that a slow server still refreshes the entry.
        if entry.asking is None:
            entry.asking = asyncio.get_running_loop().create_future()
            self._tasks.spawn(self._refresh(entry, ask, entry.asking))
        with suppress(TimeoutError):
            answer = await asyncio.wait_for(
                asyncio.shield(entry.asking), freshness.patience or PATIENCE
            )
            if not _is_outage(answer):
                return Result(answer)
        entry.asked_at = self._clock()
        self._unfollow(key)  # its connection may be dead, and would miss changes until it times out
        return Result(entry.answer, self._age(entry), is_stale=True)

    def parsed[T](self, key: str, answer: Answer, parse: Callable[[bytes], T]) -> T:
        """Return the parsed body of an answer. It is kept while that is the body of the entry."""
        entry = self._entries.get(key)
        if entry is None or entry.answer.body != answer.body:
            return parse(answer.body)
        entry.parsed = entry.parsed or (parse(answer.body),)
        return cast("T", entry.parsed[0])

    async def wait(self, key: str, fetch: Fetch, index: int, seconds: float) -> Result:
        """Answer a blocking query. All that wait for a followed entry share its one query."""
        deadline = self._clock() + seconds
        entry = self._touch(key)
        if entry is not None and _index(entry.answer) > index:
            return await self.read(key, fetch, Freshness())
        if key not in self._followers:
            answer = await self._ask(key, fetch)
            if answer.status != 200 or _index(answer) > index:
                return Result(answer)
        seen = 0
        while key in self._followers and (entry := self._touch(key)):
            current = _index(entry.answer)
            # The index falls when a server with another store takes over.
            if current > index or current < seen:
                return Result(entry.answer)
            if self._clock() >= deadline:
                return Result(entry.answer, self._age(entry))
            seen = current
            await self._changes.wait(key, deadline)
        return Result(await self._ask(key, fetch, index, max(deadline - self._clock(), PAUSE)))

    def _age(self, entry: _Entry) -> float:
        return self._clock() - entry.confirmed_at

    def _touch(self, key: str) -> _Entry | None:
        if entry := self._entries.get(key):
            self._entries.move_to_end(key)
            entry.read_at = self._clock()
        return entry

    async def _ask(
        self, key: str, fetch: Fetch, index: int = 0, wait: float = 0.0, *, follows: bool = True
    ) -> Answer:
        answer = await fetch(index, wait)
        # A follower may already have stored something newer, and would not fetch it again.
        is_behind = key in self._followers and _index(answer) < _index(self._entries[key].answer)
        if not is_behind or answer.status != 200:
            self._store(key, answer)
        has_room = follows and key not in self._followers and len(self._followers) < MAX_FOLLOWED
        if has_room and answer.status == 200 and _index(answer) and key in self._entries:
            self._followers[key] = self._tasks.spawn(self._follow(key, self._entries[key], fetch))
        return answer

    async def _refresh(
        self, entry: _Entry, ask: Callable[[], Awaitable[Answer]], result: asyncio.Future[Answer]
    ) -> None:
        try:
            result.set_result(await ask())
        finally:
            entry.asking = None

    async def _follow(self, key: str, entry: _Entry, fetch: Fetch) -> None:
        try:
            while self._clock() < entry.read_at + IDLE_TIMEOUT:
                index, began = _index(entry.answer), self._clock()
                # Servers extend a wait by up to a sixteenth.
                wait = min(max(0.9 * self._recheck_interval(), MIN_WAIT), MAX_WAIT)
                answer = await fetch(index, wait)
                self._store(key, answer)
                if answer.status != 200:
                    break
                # A server that has lost etcd answers ``?stale`` at once.
                is_same = _index(answer) == index
                await asyncio.sleep(began + MIN_WAIT - self._clock() if is_same else PAUSE)
        finally:
            if self._followers.get(key) is asyncio.current_task():
                del self._followers[key]
            self._changes.wake(key)

    def _store(self, key: str, answer: Answer) -> None:
        if _is_outage(answer):
            return
        if (size := len(key) + len(answer.body)) > MAX_BYTES:
            log.warning("an answer is too large to be cached bytes=%d limit=%d", size, MAX_BYTES)
        if answer.status != 200 or size > MAX_BYTES:
            self._drop(key)
            return
        now = self._clock()
        if entry := self._entries.get(key):
            self._bytes -= len(key) + len(entry.answer.body)
            if entry.answer.body != answer.body:
                entry.parsed = None
            entry.answer, entry.confirmed_at, entry.asked_at = answer, now, now
            self._changes.wake(key)
        else:
            self._entries[key] = _Entry(answer, now, now, now)
        self._bytes += size
        while len(self._entries) > MAX_ENTRIES or self._bytes > MAX_BYTES:
            log.debug("the cache is full entries=%d bytes=%d", len(self._entries), self._bytes)
            self._drop(next(iter(self._entries)))

    def _drop(self, key: str) -> None:
        if entry := self._entries.pop(key, None):
            self._bytes -= len(key) + len(entry.answer.body)
            self._changes.wake(key)
        self._unfollow(key)

    def _unfollow(self, key: str) -> None:
        if follower := self._followers.pop(key, None):
            follower.cancel()


def _index(answer: Answer) -> int:
    """Return the index of an answer, or 0 if it has none."""
    text = answer.headers.get("X-Consul-Index", "")
    return int(text) if text.isdecimal() and len(text) <= 20 else 0


def _is_outage(answer: Answer) -> bool:
    """Whether a request failed without a verdict on the request itself."""
    return answer.status >= 500 or answer.status == 429
