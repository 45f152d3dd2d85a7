"""The called side of `gossip.Cluster.ask`: runs handlers for the requests on channels."""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING

from gossip.arguments import checked_payload
from gossip.driver.channel import IDLE_TIMEOUT, MAX_CHANNELS, Channel
from gossip.errors import WireError
from gossip.events import QueryReceived
from gossip.system.tasks import Tasks
from gossip.wire.ask import AskAnswer, AskRequest, AskState
from gossip.wire.limits import ASK_PAYLOAD_MAX

if TYPE_CHECKING:
    from collections import Counter
    from collections.abc import Callable

    from gossip.api.queries import QueryHandler, QueryHandlers
    from gossip.wire.stream import StreamCodec

__all__ = ["Answering"]

logger = logging.getLogger(__name__)

MAX_ANSWERING = 256
"""Requests from all members whose handler runs or whose answer is being sent. More are refused."""
SEND_TIMEOUT = 10.0
"""Seconds after a request's deadline in which its caller must read the answer."""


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
        self._running = 0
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
        try:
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
        except (EOFError, OSError):
            pass  # its handlers go on, as they would if the caller had only stopped waiting
        finally:
            self._channels.pop(channel, None)
            channel.close()

    async def answer_own(self, request: AskRequest) -> AskAnswer:
        """Answer a request of this member. Cancelling the call leaves the handler running."""
        if refusal := self._refusal(request):
            return refusal
        task = self._tasks.spawn(self._run(request))
        self._running += 1
        task.add_done_callback(self._ended)
        await asyncio.wait([task])
        return AskAnswer(b"", 0, AskState.FAILED) if task.cancelled() else task.result()

    @property
    def _max_channels(self) -> int:
        return self._own_limit or MAX_CHANNELS

    async def close(self) -> None:
        """Cancel the handlers."""
        await self._tasks.cancel()

    async def _read(self, channel: Channel) -> None:
        last = 0
        while True:
            request = await channel.read(AskRequest)
            if channel not in self._channels:  # dismissed: the caller will send it again
                return
            if request.number <= last:
                raise WireError("ask: the request is a repetition", layer="ask")
            last = request.number
            if refusal := self._refusal(request):
                async with channel.turn:
                    await channel.room()
                    channel.write(refusal)
            else:
                self._running += 1
                self._channels[channel] = self._channels.pop(channel) + 1
                self._tasks.spawn(self._answer(channel, request)).add_done_callback(self._ended)

    def _refusal(self, request: AskRequest) -> AskAnswer | None:
        if request.name not in self._handlers and request.name not in self.internal:
            return AskAnswer(request.session, request.number, AskState.NO_HANDLER)
        if self._running >= MAX_ANSWERING:
            self._stats["asks_refused_busy"] += 1
            return AskAnswer(request.session, request.number, AskState.BUSY)
        return None

    def _ended(self, _task: object) -> None:
        self._running -= 1

    async def _answer(self, channel: Channel, request: AskRequest) -> None:
        deadline = self._clock() + request.timeout_ms / 1000 + SEND_TIMEOUT
        try:
            answer = await self._run(request)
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

    async def _run(self, request: AskRequest) -> AskAnswer:
        name, timeout = request.name, request.timeout_ms / 1000
        deadline = self._clock() + timeout
        query = QueryReceived(request.number, 0, name, request.payload, request.source, deadline)
        state, payload, limit = AskState.ANSWERED, b"", asyncio.timeout(timeout)
        try:
            async with limit:
                handler = self.internal.get(name) or self._handlers[name]
                result = await self._handlers.call(handler, query)
            payload = b"" if result is None else checked_payload("the answer", result)
        except (Exception, asyncio.CancelledError) as error:  # must not stop the cluster
            if (task := asyncio.current_task()) and task.cancelling():
                raise
            if isinstance(error, TimeoutError) and limit.expired():
                state = AskState.TIMED_OUT
                logger.warning("query %r is not answered: its handler is too slow", name)
            else:
                state = AskState.FAILED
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
