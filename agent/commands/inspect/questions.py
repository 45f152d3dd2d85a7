"""The three questions that ``gossip inspect`` asks: a view, a ping over TCP and a ping over UDP.

None of them names a sender or carries a record, so the peer has nothing to merge. The push/pull has
``Join`` set because our nodes answer no other state that does not list them.

memberlist attaches waiting broadcasts to its UDP acks, so each ping can use up one of a broadcast's
retransmissions. Serf and Consul log each connection at debug level, and warn of a ping that reaches
another node than the one listed.
"""

import asyncio
import os
from contextlib import closing, suppress
from functools import partial
lazy from collections.abc import Sequence

from gossip.errors import WireError
from gossip.system.sockets import write_if_open
from gossip.wire.keyring import NONCE_SIZE, Keyring
from gossip.wire.limits import STREAM_DECOMPRESSED_MAX, STREAM_SLICE
from gossip.wire.messages import Ack, ErrorReply, MessageType, Ping, PushPull, decode_message
from gossip.wire.packet import PacketCodec
from gossip.wire.stream import StreamCodec, StreamReader
lazy from gossip.wire.address import Address
lazy from gossip.wire.messages import Message

__all__ = ["NoAnswerError", "Questions"]

ANSWER_MAX = STREAM_DECOMPRESSED_MAX
"""Bytes read from one connection. A plain push/pull has no length of its own."""
UDP_TRIES = 3
"""Pings within one timeout. They are few, because memberlist spends broadcasts on each ack."""
_HTTP = b"HTTP/"
_QUOTED_MAX = 200  # characters of a peer's error


class NoAnswerError(Exception):
    """A question got no usable answer. The message is the reason, for the user."""

    def __init__(self, reason: str, *, connected: bool = True) -> None:
        super().__init__(reason)
        self.connected = connected


class Questions:
    """Asks with one pool's keys and label. Each question ends within `timeout` seconds."""

    def __init__(self, keys: Sequence[bytes], label: str, timeout: float) -> None:
        keyring, nonce = Keyring(keys), partial(os.urandom, NONCE_SIZE)
        self._streams = StreamCodec(keyring=keyring, label=label, new_nonce=nonce)
        self._packets = PacketCodec(keyring=keyring, label=label, new_nonce=nonce)
        self._timeout = timeout

    async def view(self, address: Address) -> PushPull:
        """Return the state of the node at an address, or raise `NoAnswerError`."""
        answer = await self._exchange(address, PushPull(join=True, nodes=[], user_state=b""))
        if not isinstance(answer, PushPull) or not answer.nodes:
            raise NoAnswerError("its answer lists no members")
        return answer

    async def ping_tcp(self, name: str, address: Address) -> None:
        """Raise `NoAnswerError` unless the member of that name answers."""
        ping = _ping(name)
        answer = await self._exchange(address, ping)
        if not isinstance(answer, Ack) or answer.seq_no != ping.seq_no:
            raise NoAnswerError("its answer is not an ack of the ping")

    async def ping_udp(self, name: str, address: Address) -> bool:
        """Return whether the member of that name answers."""
        ping, loop = _ping(name), asyncio.get_running_loop()
        listener = _AckListener(self._packets, ping.seq_no)
        # Not connected, because a member with several addresses may answer from another one.
        local = ("::" if ":" in address[0] else "0.0.0.0", 0)  # noqa: S104
        with suppress(OSError):
            transport, _ = await loop.create_datagram_endpoint(lambda: listener, local_addr=local)
            with closing(transport):
                for _try in range(UDP_TRIES):
                    transport.sendto(self._packets.encode([ping.encode()])[0], address)
                    with suppress(TimeoutError):
                        return await asyncio.wait_for(
                            listener.acked.wait(), self._timeout / UDP_TRIES
                        )
        return False

    async def _exchange(self, address: Address, question: Ping | PushPull) -> Message:
        writer = None
        try:
            async with asyncio.timeout(self._timeout):
                reader, writer = await asyncio.open_connection(*address)
                write_if_open(writer, self._streams.encode(question.encode(), dialer=True))
                answer = await self._read(reader)
        except TimeoutError:
            what = "complete answer" if writer else "connection"
            reason = f"no {what} within {self._timeout:g} s"
            raise NoAnswerError(reason, connected=bool(writer)) from None
        except OSError as error:
            if writer is None:
                reason = os.strerror(error.errno) if error.errno else str(error)
                raise NoAnswerError(reason.lower(), connected=False) from None
            answer = None
        finally:
            if writer is not None:
                writer.transport.abort()
        if answer is None:
            other = "this is no gossip port"
            if isinstance(question, Ping):
                other = "another node has the address now"
            raise NoAnswerError(
                "it closed the connection without an answer; the likely cause is a wrong or "
                f"missing label (-label) or key (-key-file), or {other}"
            )
        if isinstance(answer, ErrorReply):
            hint = "; the likely cause is a wrong label (-label)" if self._streams.label else ""
            raise NoAnswerError(f"it refused: {answer.error[:_QUOTED_MAX]!r}{hint}")
        return answer

    async def _read(self, stream: asyncio.StreamReader) -> Message | None:
        """Return the answer, or None if the peer sent nothing."""
        reader, first, size = StreamReader(self._streams, dialer=True), b"", 0
        try:
            while data := await stream.read(STREAM_SLICE):
                first += data[: len(_HTTP) - len(first)]
                size += len(data)
                if size > ANSWER_MAX:
                    raise NoAnswerError(f"its answer exceeds the limit of {ANSWER_MAX} bytes")
                reader.feed(data)
                while reader.busy:
                    if (message := reader.read()) is not None:
                        return message
                    await asyncio.sleep(0)  # for the deadline and the other questions
            if size:
                reader.feed_eof()
        except WireError as error:
            raise NoAnswerError(self._explain(error, first)) from None
        return None

    def _explain(self, error: WireError, first: bytes) -> str:
        """Name the likely cause. A node reports a bad question in its own encryption, or in none."""
        if first == _HTTP:
            return "this is an HTTP port; give the gossip port, which `gossip members` shows"
        if error.layer != "encrypt":
            return f"its answer is not valid gossip ({str(error)[:_QUOTED_MAX]})"
        if first[0] != MessageType.ENCRYPT:
            return "its answer is not encrypted; the likely cause is that it has no key"
        if not self._streams.keyring:
            return "its answer is encrypted; the likely cause is a missing key (-key-file)"
        label = " or label" if self._streams.label else ""
        return f"its answer cannot be decrypted; the likely cause is a wrong key{label}"


def _ping(name: str) -> Ping:
    return Ping(int.from_bytes(os.urandom(4)), name)


class _AckListener(asyncio.DatagramProtocol):
    """Waits for one ack. Other messages, such as the broadcasts beside it, are ignored."""

    def __init__(self, codec: PacketCodec, seq_no: int) -> None:
        self.acked = asyncio.Event()
        self._codec = codec
        self._seq_no = seq_no

    def datagram_received(self, data: bytes, _source: object) -> None:
        with suppress(WireError):
            for part in self._codec.decode(data):
                message = decode_message(part) if part[0] == MessageType.ACK else None
                if isinstance(message, Ack) and message.seq_no == self._seq_no:
                    self.acked.set()
