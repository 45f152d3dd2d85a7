"""The called side of `gossip.Cluster.ask`: runs handlers for the requests on channels.

A caller may safely try again only if it knows that the handler did not run. So a member that closes
*drains* first:

1. It refuses new requests, and gives the accepted ones `DRAIN_TIMEOUT` to end.
2. It refuses those that still wait for a thread.
3. It says `AskState.CLOSING` on every channel without a running handler, and lets the caller hang up.
   If it hung up itself, a request that crosses that message would reset the connection.
"""

import asyncio
import logging
from dataclasses import dataclass
from typing import Any
lazy from collections import Counter
lazy from collections.abc import Callable

from gossip.arguments import checked_payload
from gossip.calls.running import CURRENT_RUN, MAX_DEPTH, NoThreadError, Run, is_cancelled
from gossip.driver.channel import IDLE_TIMEOUT, MAX_CHANNELS, Channel
from gossip.errors import WireError
from gossip.events import QueryReceived
from gossip.system.tasks import Tasks, is_spared
from gossip.system.waiters import Waiters
from gossip.wire.ask import IS_CLOSING, IS_EXPIRED, AskAnswer, AskRequest, AskState
from gossip.wire.limits import ASK_PAYLOAD_MAX
lazy from gossip.calls.queries import QueryHandler, QueryHandlers
lazy from gossip.wire.stream import StreamCodec

__all__ = ["MAX_ANSWERING", "Answering"]

logger = logging.getLogger(__name__)

MAX_ANSWERING = 256
"""Requests from all members whose handler runs or whose answer is being sent. More are refused."""
SEND_TIMEOUT = 10.0
"""Seconds after a request's deadline in which its caller must read the answer."""
DRAIN_TIMEOUT = 5.0
"""Seconds that running handlers get at a close, as those of events do."""
HANG_UP_TIMEOUT = 0.5
"""Seconds that a closing member then waits for its callers to hang up."""
MAX_DRIFT = 0.001
"""The share by which a caller's clock may run slower than ours."""


class _CallerClock:
    """Says when the requests on one channel were sent, on our clock.

    A request can wait for long before it is read, in a stalled process or behind a broken link. Its
    timeout must count from its sending, or an old write could run after its own retry. The quickest
    message so far gives the offset between the two clocks.
    """

    def __init__(self, now: float) -> None:
        self._pinged_at = now  # at the latest
        self._read_at = now

    def sent_at(self, request: AskRequest, now: float) -> float:
        if request.sent_ms is None:
            return now
        since_ping = request.sent_ms / 1000
        drift = (now - self._read_at) * MAX_DRIFT
        self._read_at = now
        self._pinged_at = min(self._pinged_at + drift, now - since_ping)
        return self._pinged_at + since_ping


@dataclass(slots=True)
class _Accepted:
    """A request that was not refused. One of this member has no channel."""

    request: AskRequest
    run: Run
    channel: Channel | None


class Answering:
    """Answers the requests to one member.

    Attributes:
        internal: the library's own handlers, by reserved name. Only `Asking.ask` reaches them.
    """

    def __init__(
        self,
        handlers: QueryHandlers,
        clock: Callable[[], float],
        stats: Counter[str],
        *,
        max_channels: int | None = None,
    ) -> None:
        self._own_limit = max_channels
        self.internal: dict[str, QueryHandler] = {}
        self._handlers = handlers
        self._clock = clock
        self._stats = stats
        self._tasks = Tasks(logger)
        self._pacing = asyncio.Lock()
        self._accepted: dict[asyncio.Task[Any], _Accepted] = {}
        self._serving = 0  # open connections, also those of dismissed channels
        self._drain_until: float | None = None
        self._progress = Waiters[None]()
        self._channels: dict[Channel, int] = {}  # their open requests; the last used is last

    async def serve(
        self,
        codec: StreamCodec,
        new_nonce: Callable[[], bytes],
        theirs: bytes,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
    ) -> None:
        """Accept a channel if there is room, and answer its requests until it ends."""
        channel = Channel(reader, writer, codec, theirs + new_nonce(), self._pacing)
        self._serving += 1
        try:
            if self._drain_until is not None:
                channel.write(AskAnswer(channel.session, 0, AskState.BUSY, IS_CLOSING))
                return
            if not self._make_room():
                self._stats["asks_refused_busy"] += 1
                channel.write(AskAnswer(channel.session, 0, AskState.BUSY))
                return
            self._channels[channel] = 0
            channel.write(AskAnswer(channel.session, 0, AskState.ANSWERED))
            self._close_if_idle(channel, -1)
            await self._read(channel)
        except WireError as error:
            self._stats[f"streams_refused_{error.layer}"] += 1
        except EOFError, OSError:
            pass  # its handlers go on, as they would if the caller had only stopped waiting
        finally:
            self._channels.pop(channel, None)
            channel.close()
            self._serving -= 1
            self._progress.wake(None)

    async def answer_own(self, request: AskRequest) -> AskAnswer:
        """Answer a request of this member. Cancelling the call leaves the handler running."""
        # A running handler may need this member's other handlers in order to end.
        if refusal := self._refusal(request, while_draining=request.depth > 0):
            return refusal
        run = _new_run(request, self._clock() + request.timeout_ms / 1000)
        task = self._tasks.spawn(self._run(request, run))
        self._track(task, _Accepted(request, run, None))
        await asyncio.wait([task])
        if not task.cancelled():
            return task.result()
        return AskAnswer(b"", 0, AskState.FAILED) if run.has_begun else _busy(request, IS_CLOSING)

    async def drain(self) -> None:
        """Take no more requests, and wait for the accepted ones. A second call adds no time."""
        if self._drain_until is None:
            self._drain_until = self._clock() + DRAIN_TIMEOUT
        own = CURRENT_RUN.get()  # a handler may close its own cluster

        def have_ended() -> bool:
            return all(one.run is own or is_spared(task) for task, one in self._accepted.items())

        await self._progress.until(None, have_ended, self._drain_until - self._clock())
        for task, accepted in self._accepted.items():
            if not accepted.run.has_begun and task.cancel() and accepted.channel:
                accepted.channel.write(_busy(accepted.request, IS_CLOSING))
        if idle := [channel for channel, count in self._channels.items() if not count]:
            for channel in idle:
                del self._channels[channel]
                channel.write(AskAnswer(channel.session, 0, AskState.CLOSING))
            await self._progress.until(
                None, lambda: self._serving == len(self._channels), HANG_UP_TIMEOUT
            )

    @property
    def _max_channels(self) -> int:
        return self._own_limit or MAX_CHANNELS

    @property
    def running(self) -> list[asyncio.Task[Any]]:
        """The tasks that `close` cancels."""
        return self._tasks.running

    async def close(self) -> None:
        """Cancel the handlers."""
        await self._tasks.cancel()

    async def _read(self, channel: Channel) -> None:
        last = 0
        theirs = _CallerClock(self._clock())
        while True:
            request = await channel.read(AskRequest)
            if channel not in self._channels:  # dismissed: the caller will send it again
                continue
            if request.number <= last:
                raise WireError("ask: the request is a repetition", layer="ask")
            last = request.number
            now = self._clock()
            deadline = theirs.sent_at(request, now) + request.timeout_ms / 1000
            if refusal := self._expired(request) if deadline < now else self._refusal(request):
                async with channel.turn:
                    await channel.room()
                    channel.write(refusal)
            else:
                self._channels[channel] = self._channels.pop(channel) + 1
                run = _new_run(request, deadline)
                task = self._tasks.spawn(self._answer(channel, request, run))
                self._track(task, _Accepted(request, run, channel))

    def _expired(self, request: AskRequest) -> AskAnswer:
        self._stats["asks_expired"] += 1
        return _busy(request, IS_EXPIRED)

    def _refusal(self, request: AskRequest, *, while_draining: bool = False) -> AskAnswer | None:
        if self._drain_until is not None and not while_draining:
            return _busy(request, IS_CLOSING)
        if request.name not in self._handlers and request.name not in self.internal:
            return AskAnswer(request.session, request.number, AskState.NO_HANDLER)
        if len(self._accepted) >= MAX_ANSWERING:
            self._stats["asks_refused_busy"] += 1
            return _busy(request)
        return None

    def _track(self, task: asyncio.Task[Any], accepted: _Accepted) -> None:
        self._accepted[task] = accepted
        task.add_done_callback(self._ended)  # runs even if the task never starts

    def _ended(self, task: asyncio.Task[Any]) -> None:
        del self._accepted[task]
        self._progress.wake(None)

    async def _answer(self, channel: Channel, request: AskRequest, run: Run) -> None:
        deadline = run.deadline + SEND_TIMEOUT
        try:
            answer = await self._run(request, run)
            if channel.has_room(len(answer.payload)):  # the usual case, which needs no timer
                channel.write(answer)
                return
            async with asyncio.timeout(deadline - self._clock()), channel.turn:
                await channel.room(len(answer.payload))
                channel.write(answer)
                await channel.room()
        except OSError:  # includes TimeoutError
            self._stats["ask_answers_lost"] += 1
            self._channels.pop(channel, None)
            channel.close()
        finally:
            if channel in self._channels:
                self._channels[channel] -= 1

    async def _run(self, request: AskRequest, run: Run) -> AskAnswer:
        seconds = run.deadline - self._clock()
        if seconds < 0:  # the handler before it has blocked the loop
            return self._expired(request)
        name = request.name
        query = QueryReceived(
            request.number, 0, name, request.payload, request.source, run.deadline
        )
        handler = self.internal.get(name)
        if handler is None:
            handler = self._handlers[name]
            self._stats["asks_received"] += 1
        state = AskState.ANSWERED
        payload = b""
        limit = asyncio.timeout(seconds)
        try:
            async with limit:
                result = await self._handlers.caller.call(handler, query, run)
            payload = b"" if result is None else checked_payload("the answer", result)
        except NoThreadError:
            self._stats["asks_refused_busy"] += 1
            state = AskState.BUSY
        except (Exception, asyncio.CancelledError) as error:  # must not stop the cluster
            if is_cancelled(error):
                raise
            if isinstance(error, TimeoutError) and limit.expired():
                state = AskState.TIMED_OUT
                self._stats["handlers_timed_out"] += 1
                cause = (
                    "its handler is too slow" if run.has_begun else "all handler_threads are busy"
                )
                logger.warning("query %r is not answered: %s", name, cause)
            else:
                state = AskState.FAILED
                self._stats["handlers_failed"] += 1
                logger.exception("query %r is not answered: its handler failed", name)
        if len(payload) > ASK_PAYLOAD_MAX:
            logger.warning("query %r is not answered: %d bytes are too many", name, len(payload))
            state, payload = AskState.TOO_LARGE, b""
        return AskAnswer(request.session, request.number, state, payload)

    def _make_room(self) -> bool:
        if len(self._channels) < self._max_channels:
            return True
        idle = next((channel for channel, count in self._channels.items() if not count), None)
        if idle is not None:
            self._dismiss(idle)
        return idle is not None

    def _close_if_idle(self, channel: Channel, received: int) -> None:
        """End the channel of a caller that vanished. One that runs closes it earlier."""
        if self._channels.get(channel) == 0 and channel.received == received:
            self._dismiss(channel)
        elif channel in self._channels:
            channel.later(3 * IDLE_TIMEOUT, self._close_if_idle, channel, channel.received)

    def _dismiss(self, channel: Channel) -> None:
        del self._channels[channel]
        channel.write(AskAnswer(channel.session, 0, AskState.CLOSING))
        channel.close()


def _new_run(request: AskRequest, deadline: float) -> Run:
    depth = min(request.depth, MAX_DEPTH)
    thread_depth = depth if request.thread_depth is None else min(request.thread_depth, depth)
    return Run("call", request.name, depth, thread_depth, deadline)


def _busy(request: AskRequest, reason: bytes = b"") -> AskAnswer:
    """Return the answer that a request did not run."""
    return AskAnswer(request.session, request.number, AskState.BUSY, reason)
