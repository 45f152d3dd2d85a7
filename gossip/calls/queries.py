"""The application's query interface: reply iterators and handlers."""

import asyncio
import logging
from collections import deque
from contextlib import suppress
from typing import Any, Self
lazy from collections import Counter
lazy from collections.abc import AsyncIterator, Awaitable, Callable
lazy from types import TracebackType

from gossip.arguments import checked_text
from gossip.calls.running import Caller, NoThreadError, Run, is_cancelled
from gossip.delivery.argument_warnings import warn_if_generator
from gossip.errors import GossipError, LimitError
from gossip.events import QueryAck, QueryAnswer, QueryReceived, QueryReply
from gossip.serf.queries.incoming import INTERNAL_PREFIX
from gossip.system.tasks import Tasks
from gossip.wire.query_outcome import QueryOutcome, QueryState
lazy from gossip.serf.node import Node
lazy from gossip.system.exits import ExitWait

__all__ = ["HANDLER_THREADS", "QueryHandler", "QueryHandlers", "QueryReplies", "QueryRun", "unsent"]

logger = logging.getLogger(__name__)

MAX_BUFFERED_BYTES = 4 * 1024 * 1024
"""Bytes of answers buffered for a slow reader. Further answers are dropped and counted."""
MAX_HANDLING = 64
"""Queries being handled at a time; further ones are not answered, and counted."""
HANDLER_THREADS = 4
"""The default number of threads for handlers that are plain functions."""
SLOW_SHARE = 0.25
"""Share of a query's time after which its sender is told that a handler is still running."""

type QueryHandler = Callable[[QueryReceived], bytes | Awaitable[bytes | None] | None]
type QueryRun = asyncio.Future[QueryOutcome] | QueryOutcome
"""A handler's run for one query, or its outcome if that is known at once."""


class QueryReplies:
    """An async iterator of the `QueryAck` and `QueryAnswer` replies to one query.

    It ends at the deadline or when the cluster closes. To stop early, call `close` or leave its
    ``async with`` block. A cancelled read loses no reply.

    Attributes:
        deadline: when the query expires, in ``time.monotonic`` seconds.
        outcomes: the latest outcome by member, if the query asked for them. Serf sends none.
            A member whose only handler answers quickly sends none either.
        on_outcome: called soon after `outcomes` has changed, with the member's name.
    """

    def __init__(self, stats: Counter[str]) -> None:
        self.deadline = 0.0
        self.outcomes: dict[str, QueryOutcome] = {}
        self.on_outcome: Callable[[str], None] | None = None
        self._stats = stats
        self._items: deque[QueryReply] = deque()
        self._buffered = 0
        self._ready = asyncio.Event()
        self._closed = False
        self._on_close: Callable[[], None] | None = None

    def __aiter__(self) -> AsyncIterator[QueryReply]:
        return self

    async def __anext__(self) -> QueryReply:
        while not self._items:
            if self._closed:
                raise StopAsyncIteration
            self._ready.clear()
            await self._ready.wait()
        reply = self._items.popleft()
        self._buffered -= _size_of(reply)
        return reply

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    def close(self) -> None:
        """Stop accepting replies. Buffered replies can still be read."""
        if not self._closed and self._on_close is not None:
            self._on_close()

    # Called by the cluster

    def opened(self, deadline: float, on_close: Callable[[], None]) -> None:
        """Record the deadline and the callback that closes the query in the node."""
        self.deadline = deadline
        self._on_close = on_close

    def receive(self, reply: QueryReply, _now: float) -> None:
        """Buffer a reply, or drop it if the buffer is full."""
        if self._buffered + _size_of(reply) > MAX_BUFFERED_BYTES:
            self._stats["query_replies_dropped"] += 1
            return
        self._buffered += _size_of(reply)
        self._items.append(reply)
        self._ready.set()

    def receive_outcome(self, member: str, outcome: QueryOutcome) -> None:
        """Store a member's outcome."""
        self.outcomes[member] = outcome
        if self.on_outcome is not None:  # not at once: it may close the query
            asyncio.get_running_loop().call_soon(self.on_outcome, member)

    def ended(self, _now: float) -> None:
        """End the iteration after the buffered replies."""
        self._closed = True
        self._on_close = None  # it refers to this object, and that cycle would keep the replies
        self._ready.set()


def _size_of(reply: QueryReply) -> int:
    match reply:
        case QueryAck():
            return 0  # their number is bounded by the members
        case QueryAnswer(payload=payload):
            return len(payload)


class QueryHandlers:
    """The application's query handlers, by query name.

    A coroutine function runs as a task and is cancelled at the query's deadline. A plain function
    runs in a thread, and a late result is discarded.

    Attributes:
        caller: runs them, also for calls.
        internal: the handlers of internal queries that the core passes on, by name.
        others: further handlers. Each starts a run for a query, or returns None if it is not its.
        is_subscribed: whether a subscriber may answer queries with a given name.
    """

    def __init__(
        self,
        respond: Callable[[QueryReceived, bytes], Awaitable[None]],
        usable: Callable[[], Node],
        wake: Callable[[], None],
        clock: Callable[[], float],
        stats: Counter[str],
        *,
        exit_wait: ExitWait,
        threads: int = HANDLER_THREADS,
    ) -> None:
        self.caller = Caller(threads, "gossip-query", exit_wait, clock)
        self.internal: dict[str, QueryHandler] = {}
        self.others: list[Callable[[QueryReceived], QueryRun | None]] = []
        self.is_subscribed: Callable[[str], bool] = lambda _name: False
        self._respond = respond
        self._usable = usable
        self._wake = wake
        self._clock = clock
        self._stats = stats
        self._handlers: dict[str, QueryHandler] = {}
        self._tasks = Tasks(logger)
        self._running = 0

    def register(self, name: str, handler: QueryHandler) -> None:
        """Register the handler for a query name, replacing any earlier one.

        Raises:
            GossipError: the name is reserved.
            TypeError: the name is not a string, or the handler is not callable.
        """
        checked_text("query name", name)
        if not callable(handler):
            raise TypeError(f"handler is {type(handler).__name__}, not a function")
        if name.startswith(INTERNAL_PREFIX):
            raise GossipError(f"queries {INTERNAL_PREFIX}... belong to the protocol, {name!r} too")
        warn_if_generator("the query handler", name, handler)
        self._handlers[name] = handler

    def __contains__(self, name: str) -> bool:
        return name in self._handlers

    def __getitem__(self, name: str) -> QueryHandler:
        return self._handlers[name]

    def receive(self, query: QueryReceived) -> None:
        """Start the handlers of a query, and report their outcome if its sender wants it."""
        others = () if query.name.startswith(INTERNAL_PREFIX) else self.others
        runs = [run for start in (self._start, *others) if (run := start(query)) is not None]
        with suppress(GossipError):  # the cluster is closing
            if self._usable().queries.wants_outcome(query):
                self._tasks.spawn(self._report(query, runs))

    @property
    def running(self) -> list[asyncio.Task[Any]]:
        """The tasks that `close` cancels."""
        return self._tasks.running

    async def close(self) -> None:
        """Stop handling; threads that still run are left to end by themselves."""
        await self._tasks.cancel()
        self.caller.close()

    def _handled(self, _task: object) -> None:
        self._running -= 1

    def _start(self, query: QueryReceived) -> QueryRun | None:
        handler = self._handlers.get(query.name, self.internal.get(query.name))
        if handler is None:
            return None
        if self._running >= MAX_HANDLING:
            self._stats["queries_unhandled"] += 1
            return QueryOutcome(QueryState.BUSY)
        self._running += 1
        task = self._tasks.spawn(self._handle(handler, query))
        task.add_done_callback(self._handled)  # runs even if the task never starts
        return task

    async def _handle(self, handler: QueryHandler, query: QueryReceived) -> QueryOutcome:
        limit = asyncio.timeout(max(query.deadline - self._clock(), 0))
        run = Run("query", query.name, deadline=query.deadline)
        answer = None
        try:
            async with limit:
                answer = await self.caller.call(handler, query, run)
            if answer is None:
                return QueryOutcome(QueryState.NO_ANSWER)
            await self._respond(query, answer)
        except NoThreadError:
            self._stats["queries_unhandled"] += 1
            return QueryOutcome(QueryState.BUSY)
        except GossipError as error:
            logger.warning("query %r is not answered: %s", query.name, error)
            if answer is not None:
                return unsent(error)
        except (Exception, asyncio.CancelledError) as error:  # must not stop the cluster
            if is_cancelled(error):
                raise
            if isinstance(error, TimeoutError) and limit.expired():
                self._stats["handlers_timed_out"] += 1
                logger.warning("query %r is not answered: its handler is too slow", query.name)
                return QueryOutcome(QueryState.TIMED_OUT)
            logger.exception("query %r is not answered: its handler failed", query.name)
        else:
            return QueryOutcome(QueryState.ANSWERED)
        self._stats["handlers_failed"] += 1
        return QueryOutcome(QueryState.FAILED)

    async def _report(self, query: QueryReceived, runs: list[QueryRun]) -> None:
        """Send the worst outcome once all runs have ended.

        `RUNNING` goes first if a run is slow, or if there are several: it keeps the sender waiting
        after an answer. The quick answer of a single handler costs no further packet.
        """
        is_subscribed = self.is_subscribed(query.name)
        running = {run for run in runs if isinstance(run, asyncio.Future)}
        if running and len(runs) == 1:
            patience = (query.deadline - self._clock()) * SLOW_SHARE
            _, running = await asyncio.wait(running, timeout=patience)
        if running:
            self._send(query, QueryOutcome(QueryState.RUNNING))
            if (await asyncio.wait(running, timeout=query.deadline - self._clock()))[1]:
                return
        least = QueryOutcome(QueryState.PASSED_ON if is_subscribed else QueryState.NO_HANDLER)
        worst = max((least, *map(_outcome_of, runs)), key=lambda outcome: outcome.state)
        if running or worst.state is not QueryState.ANSWERED:
            self._send(query, worst)

    def _send(self, query: QueryReceived, outcome: QueryOutcome) -> None:
        with suppress(GossipError):  # the cluster is closing
            self._usable().report_query(query.ltime, query.id, outcome.flags, self._clock())
            self._wake()


def unsent(error: GossipError) -> QueryOutcome:
    """Return the outcome of a handler whose answer was refused: too large, late, or the second."""
    is_too_large = isinstance(error, LimitError)
    return QueryOutcome(QueryState.TOO_LARGE if is_too_large else QueryState.NO_ANSWER)


def _outcome_of(run: QueryRun) -> QueryOutcome:
    if isinstance(run, QueryOutcome):
        return run
    return QueryOutcome(QueryState.FAILED) if run.cancelled() or run.exception() else run.result()
