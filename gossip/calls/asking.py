"""The calling side of `gossip.Cluster.ask`. All calls to one member share a channel.

A request is written once. It is written again only if the member has said that it will not run.

A member keeps up to 256 connections to others, and unused ones close within a minute. The
connections that it accepts for calls do not count towards `max_streams`. With a gossip key, a
recorded request cannot be replayed.
"""

import asyncio
import logging
import os
from collections import defaultdict
from contextlib import suppress
from contextvars import copy_context
from copy import copy
from math import ceil
lazy from collections import Counter
lazy from collections.abc import Awaitable, Callable

from gossip.arguments import checked_payload, checked_seconds, checked_text
from gossip.calls.running import MAX_DEPTH, call_depths
from gossip.driver.channel import IDLE_TIMEOUT, MAX_CHANNELS, Channel
from gossip.errors import (
    AnswerLostError,
    AskError,
    AskTimeoutError,
    AskUnsupportedError,
    BusyError,
    GossipError,
    HandlerFailedError,
    MemberUnavailableError,
    NoHandlerError,
    TooLargeError,
    WireError,
)
from gossip.events import MemberStatus
from gossip.system.dialing import PortClosedError
from gossip.system.sockets import write_if_open
from gossip.system.tasks import Tasks
from gossip.wire.address import join_host_port
from gossip.wire.ask import IS_CLOSING, IS_EXPIRED, AskAnswer, AskRequest, AskState
from gossip.wire.frames import HEAD_SIZE, frame_size
from gossip.wire.limits import ASK_PAYLOAD_MAX, NAME_MAX, RECORD_MAX, U32_MAX
from gossip.wire.messages import Ack, ErrorReply, Ping, UserMessage
from gossip.wire.serf import decode_serf
from gossip.wire.stream import StreamReader
lazy from gossip.calls.answering import Answering
lazy from gossip.config import Config
lazy from gossip.events import Member
lazy from gossip.wire.address import Address
lazy from gossip.wire.messages import Message
lazy from gossip.wire.stream import StreamCodec

type _Connect = Callable[[Address], Awaitable[tuple[asyncio.StreamReader, asyncio.StreamWriter]]]

__all__ = ["Asking"]

logger = logging.getLogger(__name__)

MAX_ASKING = 1024
"""Open calls to all members. More are refused."""
MAX_SENT = 64
"""Calls of equal depths to one member that have been sent. Others wait for their turn."""
_INTERNAL = (-1, -1)
"""Stands for the depths of the library's own calls, which must not wait for slow handlers."""

_ERRORS: dict[AskState, tuple[type[AskError], str]] = {
    AskState.NO_HANDLER: (NoHandlerError, "has no handler for {query!r}"),
    AskState.FAILED: (HandlerFailedError, "failed to handle {query!r}; see its log"),
    AskState.TOO_LARGE: (TooLargeError, f"has an answer of over {ASK_PAYLOAD_MAX} bytes"),
    AskState.TIMED_OUT: (AskTimeoutError, "did not answer {query!r} within {timeout:g} s"),
    AskState.BUSY: (BusyError, "has too many open requests"),
}


class _Line:
    """The calls to one member at one address, and their channel once it is open.

    Attributes:
        error: why it could not be opened.
        is_connected: the member has accepted its TCP connection.
        pinged_at: when the ping that opens it was sent.
        slots: limit the sent calls, by depth and thread depth. With the depth alone, calls that wait for
            a thread could take all slots from the handlers that hold those threads.
        calls: how many calls use it or wait for it.
        sent: the calls that wait for an answer. None says that the request will not run.
    """

    def __init__(self, name: str, address: Address) -> None:
        self.name, self.address = name, address
        self.task: asyncio.Task[None] | None = None
        self.channel: Channel | None = None
        self.error: GossipError | None = None
        self.settled = asyncio.Event()
        self.is_connected = False
        self.pinged_at = 0.0
        self.slots = defaultdict[tuple[int, int | None], asyncio.Semaphore](
            lambda: asyncio.Semaphore(MAX_SENT)
        )
        self.calls = self.number = 0
        self.sent: dict[int, asyncio.Future[AskAnswer | GossipError | None]] = {}

    def observation(self, outcome: str) -> str:
        """Return `AskError.observed` for a call that ended with this `outcome`."""
        address = join_host_port(*self.address)
        if self.is_connected:
            return f"connected to {address} over TCP, but got no answer ({outcome})"
        return f"no TCP connection to {address} ({outcome})"

    def end(self, error: GossipError | None) -> None:
        """Close the channel and wake all calls. Those that were not sent try another line."""
        if not self.settled.is_set():
            self.error = error
            self.settled.set()
        for future in self.sent.values():
            if not future.done():
                future.set_result(error)
        if self.channel is not None:
            self.channel.close()
        if self.task is not None:
            self.task.cancel()


class Asking:
    """Calls the handlers of members. `ask` also takes the reserved names of `Answering.internal`."""

    def __init__(
        self,
        config: Config,
        member: Callable[[str], Member | None],
        connect: _Connect,
        answering: Answering,
        stats: Counter[str],
        *,
        max_channels: int | None = None,
    ) -> None:
        self._own_limit = max_channels
        self._config = config
        self._member = member
        self._connect = connect
        self._answering = answering
        self._stats = stats
        self._tasks = Tasks(logger)
        self._lines: dict[str, _Line] = {}  # those that take new calls; the last used is last
        self._retired: dict[_Line, None] = {}  # those that only finish their calls
        self._pacing = asyncio.Lock()
        self._calls = 0
        self._closed = False

    def start(self, codec: StreamCodec, nonce: Callable[[], bytes]) -> None:
        """Allow calls. Channels run in the present context; see `Driver.wake`."""
        self._codec, self._nonce, self._context = codec, nonce, copy_context()

    async def ask(self, name: str, query: str, payload: bytes, timeout: float) -> bytes:  # noqa: ASYNC109 - the member gets it too
        """Return a member's answer; see `gossip.Cluster.ask`."""
        request = self._request(checked_text("query name", query), payload, timeout)
        checked_text("member name", name)
        if self._calls >= MAX_ASKING:
            self._stats["asks_over_limit"] += 1
            raise BusyError(f"this member already has {MAX_ASKING} open calls")
        self._calls += 1
        answer, deadline = None, asyncio.get_running_loop().time() + timeout
        line, observed = None, ""
        try:
            async with asyncio.timeout_at(deadline):
                while answer is None and not self._closed:
                    if name == self._config.name:
                        answer = await self._answering.answer_own(request)
                    else:
                        line = self._line_to(name)
                        answer = await self._call(line, request, deadline)
        except TimeoutError:
            if line is not None:
                observed = line.observation(f"timed out after {timeout:g} s")
            answer = AskAnswer(b"", 0, AskState.TIMED_OUT)
        finally:
            self._calls -= 1
        if answer is not None and answer.state is AskState.ANSWERED:
            return answer.payload
        if answer is None or self._closed:
            raise GossipError("the cluster is closed")
        if answer.payload == IS_CLOSING:
            raise _gone(f"member {name!r} is closing")
        kind, text = _ERRORS[answer.state]
        error = kind(f"member {name!r} {text.format(query=query, timeout=round(timeout, 3))}")
        error.observed = observed
        raise error

    async def answers_at(self, name: str, address: Address, seconds: float) -> bool:
        """Whether a node of that name, which need not be a member, answers a TCP ping in time."""
        try:
            async with asyncio.timeout(seconds):
                reader, writer = await self._connect(address)
                try:
                    ping = Ping(0, name).encode()
                    write_if_open(writer, self._codec.encode(ping, dialer=True, may_compress=False))
                    return isinstance(await self._first_answer(reader), Ack)
                finally:
                    writer.transport.abort()
        except OSError, WireError:
            return False

    def member_failed(self, name: str) -> None:
        """End the calls to a member, which would otherwise wait for their timeouts."""
        if name in self._lines:
            self._retire(self._lines[name])
        for line in [line for line in self._retired if line.name == name]:
            kind = AnswerLostError if line.settled.is_set() else MemberUnavailableError
            line.end(kind(f"member {name!r} failed during the call"))

    @property
    def _max_channels(self) -> int:
        return self._own_limit or MAX_CHANNELS

    async def close(self) -> None:
        """End all calls and channels."""
        self._closed = True
        await self._tasks.cancel()

    def _request(self, query: str, payload: bytes, timeout: float) -> AskRequest:
        payload = checked_payload("payload", payload)
        if checked_seconds("timeout", timeout) > U32_MAX // 1000:
            raise ValueError(f"timeout {timeout} exceeds the limit of {U32_MAX // 1000} s")
        if len(payload) > ASK_PAYLOAD_MAX:
            raise TooLargeError(f"{len(payload)} bytes exceed the limit of {ASK_PAYLOAD_MAX}")
        if len(query.encode("utf-8", "surrogateescape")) > NAME_MAX:
            raise TooLargeError(f"the query name exceeds the limit of {NAME_MAX} bytes")
        timeout_ms = ceil(timeout * 1000)
        depths = call_depths()
        return AskRequest(b"", 0, self._config.name, query, timeout_ms, payload, None, *depths)

    def _line_to(self, name: str) -> _Line:
        member = self._member(name)
        if member is None or member.status not in {MemberStatus.ALIVE, MemberStatus.LEAVING}:
            reason = "is unknown" if member is None else f"has {member.status.name.lower()}"
            raise MemberUnavailableError(f"member {name!r} {reason}")
        line = self._lines.get(name)
        if line is not None and line.address != (member.addr, member.port):
            self._retire(line)
        line = self._lines.pop(name) if name in self._lines else self._new_line(member)
        self._lines[name] = line
        return line

    def _new_line(self, member: Member) -> _Line:
        idle = (line for line in self._lines.values() if not line.calls)
        if len(self._lines) >= self._max_channels and (oldest := next(idle, None)):
            self._retire(oldest)
        line = _Line(member.name, (member.addr, member.port))
        line.task = self._context.run(self._tasks.spawn, self._keep(line))
        # Whatever ends the task, also before it starts, no call may send its request again.
        line.task.add_done_callback(lambda _: self._end(line, GossipError("the cluster is closed")))
        return line

    def _retire(self, line: _Line) -> None:
        """Give a line no new calls, and close it after its last one."""
        if self._lines.get(line.name) is line:
            del self._lines[line.name]
        if line.calls:
            self._retired[line] = None
        else:
            self._retired.pop(line, None)
            line.end(None)

    def _end(self, line: _Line, error: GossipError | None) -> None:
        line.end(error)
        self._retire(line)

    async def _call(self, line: _Line, request: AskRequest, deadline: float) -> AskAnswer | None:
        """Return the answer, or None if the request is certain not to run."""
        line.calls += 1
        try:
            await line.settled.wait()
            result: AskAnswer | GossipError | None = line.error
            if line.channel is not None:
                async with self._slots_for(line, request):
                    result = await self._send(line, line.channel, request, deadline)
        finally:
            line.calls -= 1
            if self._lines.get(line.name) is not line or len(self._lines) > self._max_channels:
                self._retire(line)
        if isinstance(result, GossipError):
            raise copy(result)  # several calls share it
        if result is None or result.state is AskState.ANSWERED:
            return result
        is_expired = result.payload == IS_EXPIRED
        if is_expired or result.state is AskState.TIMED_OUT:
            # We still wait, so the two clocks have drifted apart. A new channel aligns them.
            self._retire(line)
        return None if is_expired else result

    def _slots_for(self, line: _Line, request: AskRequest) -> asyncio.Semaphore:
        if request.name in self._answering.internal:
            return line.slots[_INTERNAL]
        slots = line.slots[request.depth, request.thread_depth]
        if request.depth == MAX_DEPTH and slots.locked():
            self._stats["asks_over_limit"] += 1
            raise BusyError(f"{MAX_SENT} deeply nested calls to member {line.name!r} are open")
        return slots

    async def _send(
        self, line: _Line, channel: Channel, request: AskRequest, deadline: float
    ) -> AskAnswer | GossipError | None:
        if not channel.has_room(len(request.payload)):
            try:
                async with channel.turn:  # the next holder runs only after the write below
                    await channel.room(len(request.payload))
            except OSError:
                self._retire(line)
                return None
        loop = asyncio.get_running_loop()
        now = loop.time()
        line.number = number = line.number + 1
        request.session = channel.session
        request.number = number
        request.timeout_ms = max(ceil((deadline - now) * 1000), 0)
        request.sent_ms = int((now - line.pinged_at) * 1000)
        channel.write(request)
        received, line.sent[number] = channel.received, loop.create_future()
        try:
            return await line.sent[number]
        except asyncio.CancelledError:
            if channel.received == received:  # a firewall may have forgotten the connection
                self._retire(line)
            raise
        finally:
            del line.sent[number]

    async def _keep(self, line: _Line) -> None:
        """Open a line's channel, and pass on its answers until it ends."""
        try:
            async with asyncio.timeout(self._config.tcp_timeout):
                channel = line.channel = await self._open(line)
            line.settled.set()
            self._close_if_idle(line, channel, -1)
            while (answer := await channel.read(AskAnswer)).state is not AskState.CLOSING:
                if (future := line.sent.get(answer.number)) and not future.done():
                    future.set_result(answer)
            self._end(line, None)
        except AskError as error:
            self._end(line, error)
        except PortClosedError as error:
            closed = _gone(f"no connection to member {line.name!r}: {error}")
            closed.observed = line.observation("refused")
            self._end(line, closed)
        except (EOFError, OSError, WireError) as error:
            if isinstance(error, WireError):
                self._stats[f"streams_refused_{error.layer}"] += 1
            reason = "it closed the connection" if isinstance(error, EOFError) else str(error)
            kind = MemberUnavailableError if line.channel is None else AnswerLostError
            lost = kind(f"no connection to member {line.name!r}: {reason or 'timed out'}")
            if isinstance(error, OSError) and error.errno:
                reason = os.strerror(error.errno)  # asyncio's text has only the address
            lost.observed = line.observation(reason or "timed out")
            self._end(line, lost)

    async def _open(self, line: _Line) -> Channel:
        reader, writer = await self._connect(line.address)
        line.is_connected = True
        try:
            nonce = self._nonce()
            ping = Ping(0, line.name, channel=nonce).encode()
            line.pinged_at = asyncio.get_running_loop().time()
            write_if_open(writer, self._codec.encode(ping, dialer=True, may_compress=False))
            message = await self._first_answer(reader)
            match decode_serf(message.payload) if isinstance(message, UserMessage) else message:
                case AskAnswer(session, 0, AskState.ANSWERED) if session.startswith(nonce):
                    return Channel(reader, writer, self._codec, session, self._pacing)
                case AskAnswer(state=AskState.BUSY, payload=reason) if reason == IS_CLOSING:
                    raise _gone(f"member {line.name!r} is closing")
                case AskAnswer(state=AskState.BUSY):
                    raise BusyError(f"member {line.name!r} has too many callers")
                case Ack():
                    raise AskUnsupportedError(
                        f"member {line.name!r} takes no calls: it is an agent"
                    )
                case ErrorReply(error):
                    raise ConnectionError(f"it refused: {error!r:.200}")
            raise WireError("ask: the first answer is not meant for this channel", layer="ask")
        except BaseException:
            writer.transport.abort()
            raise

    async def _first_answer(self, reader: asyncio.StreamReader) -> Message:
        """Read the answer to the ping. It is no frame if the member takes no calls."""
        answer = StreamReader(self._codec, dialer=True)
        received = b""
        with suppress(ConnectionResetError):
            while data := await reader.read(_rest_of_answer(received)):
                answer.feed(data)
                received += data
                while answer.busy:
                    if (message := answer.read()) is not None:
                        return message
                    await asyncio.sleep(0)
        raise ConnectionError("it has another name, key or label, or too many connections")

    def _close_if_idle(self, line: _Line, channel: Channel, number: int) -> None:
        if line.number == number and not line.calls:
            self._retire(line)
        else:
            channel.later(IDLE_TIMEOUT, self._close_if_idle, line, channel, line.number)


def _rest_of_answer(received: bytes) -> int:
    """Return how many bytes to read. `AskState.CLOSING` may follow, and must stay for the channel."""
    if len(received) < HEAD_SIZE:
        return HEAD_SIZE - len(received)
    size = RECORD_MAX
    with suppress(WireError):
        size = min(frame_size(received[:HEAD_SIZE]), RECORD_MAX)
    return size - len(received)


def _gone(message: str) -> MemberUnavailableError:
    error = MemberUnavailableError(message)
    error.is_gone = True
    return error
