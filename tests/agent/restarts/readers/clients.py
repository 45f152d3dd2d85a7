"""A reader of each kind, written from the manual. Cursors and message IDs are opaque to them."""

import abc
import asyncio
import base64
import contextlib
import json
import random
import re
import signal
import socket
from dataclasses import dataclass, field
from typing import Any, ClassVar
from urllib.parse import urlencode
lazy from collections.abc import AsyncGenerator, Sequence

import msgpack

from simulations.local.process import Process
from tests.agent.restarts.readers.record import Closed, Got, Kind, Loss, Session
lazy from simulations.local.agent import LocalAgent
lazy from tests.agent.restarts.readers.record import Record

__all__ = ["NUMBER", "READERS", "Reader", "Target"]

NUMBER = re.compile(rb"<event ([0-9]+)>")
"""How each payload begins."""
LISTED = 256
"""``gossip events -follow`` first prints up to this many earlier events."""
BUFFER = 16 * 1024
"""Bytes of a socket's receive buffer. It is small, so that the agent soon notices a pause."""
RETRY_INTERVAL = 0.1


@dataclass
class Target:
    """An agent, with the address of its RPC and the `program` that runs its commands.

    Attributes:
        stopped: the processes of the agent that were told to stop, or killed.
    """

    agent: LocalAgent
    rpc: tuple[str, int]
    program: Sequence[str]
    stopped: set[int] = field(default_factory=set)


class Reader(abc.ABC):
    """Reads the events called `name`, or all, into the record. It connects again after an error.

    Attributes:
        delay: seconds between two reads.
    """

    kind: ClassVar[Kind]

    def __init__(self, target: Target, record: Record, name: str) -> None:
        self.name = name
        self.delay = 0.0
        self._target = target
        self._record = record
        self._filter = {"name": name} if name else {}
        self._session: Session | None = None
        self._position = ""
        self._awake = asyncio.Event()
        self._awake.set()
        self._task: asyncio.Task[None] | None = None

    def pause(self) -> None:
        """Stop reading, and keep the connection."""
        self._awake.clear()

    def resume(self) -> None:
        """Undo `pause`."""
        self._awake.set()

    async def connect(self, *, anew: bool) -> None:
        """Drop the connection and make another. It resumes if this kind can, unless `anew`."""
        await self.close()
        if anew:
            self._session = None
            self._position = ""
        self._task = asyncio.create_task(self._keep_reading())

    async def close(self) -> None:
        """Drop the connection. Raise the reader's own error, if it had one."""
        if self._task is not None:
            task, self._task = self._task, None
            task.cancel()
            await asyncio.wait([task])
            if not task.cancelled():
                task.result()

    def is_current(self) -> bool:
        """Whether it has got the newest event, or began after it."""
        if self._session is None:
            return False
        fired = self._record.fired
        return self._session.latest == fired or Got(fired - 1) in self._session.seen[-1:]

    async def _keep_reading(self) -> None:
        while True:
            with contextlib.suppress(OSError):
                await self._read()
            await asyncio.sleep(RETRY_INTERVAL)

    @abc.abstractmethod
    async def _read(self) -> None:
        """Read until the connection ends."""

    async def _pace(self) -> None:
        if self._session is not None:  # a late start would widen the bounds of the session
            await asyncio.sleep(self.delay)
            await self._awake.wait()

    def _begin(self, earliest: int) -> None:
        """Note that the agent has accepted the reader, unless that resumes."""
        if self._session is None:
            self._session = Session(self.kind, self.name, earliest, self._record.fired)
            self._record.sessions.append(self._session)

    def _note(self, seen: Got | Loss | Closed) -> None:
        if self._session is not None:
            self._session.seen.append(seen)

    def _note_event(self, payload: bytes) -> None:
        if (found := NUMBER.match(payload)) is None:
            raise ValueError(f"{self.kind} got an event that nobody fired: {payload[:40]!r}")
        self._note(Got(int(found[1])))

    def _note_entry(self, entry: dict[str, Any]) -> None:
        if "Payload" in entry:
            self._note_event(base64.b64decode(entry["Payload"]))
        else:
            self._note(Loss(entry.get("Count"), self._record.fired))

    async def _exchange(self, address: tuple[str, int], request: bytes) -> AsyncGenerator[bytes]:
        """Yield the answer in pieces. Unlike asyncio's streams, this never reads ahead."""
        loop = asyncio.get_running_loop()
        with socket.socket() as sock:
            sock.setblocking(False)
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, BUFFER)
            await loop.sock_connect(sock, address)
            await loop.sock_sendall(sock, request)
            while data := await loop.sock_recv(sock, BUFFER):
                yield data
                await self._pace()


class _Feed(Reader):
    kind = Kind.FEED

    async def _read(self) -> None:
        while True:
            earliest = self._record.logged
            asked = {"after": self._position, "wait": "5s"} if self._position else {"after": "now"}
            path = f"/v1/event/feed?{urlencode(self._filter | asked)}"
            page = (await self._target.agent.call("GET", path)).json()
            self._begin(earliest)
            for entry in page["Entries"]:
                self._note_entry(entry)
            self._position = page["Cursor"]
            await self._pace()


class _Consumer(Reader):
    """Acknowledges all of a page, a part, or nothing. Only what it acknowledges counts as got.

    It repeats an acknowledgement until it has an answer. So the judge can hold it to the rules of
    the other readers: an entry that was not acknowledged and never comes again is lost, and one
    that comes after its acknowledgement has come twice.
    """

    kind = Kind.CONSUMER

    def __init__(self, target: Target, record: Record, name: str) -> None:
        super().__init__(target, record, name)
        self._dice = random.Random(name)
        self._consumers: list[str] = []  # the last one is in use
        self._created = 0
        self._unanswered: list[dict[str, Any]] = []

    async def _read(self) -> None:
        call = self._target.agent.call
        if self._session is None:
            await self._create()
        consumer = self._consumers[-1]
        while True:
            if not self._unanswered:
                page = (await call("GET", f"/v1/event/feed?consumer={consumer}&wait=5s")).json()
                await self._pace()
                size = len(page["Entries"])
                count = self._dice.choice((0, self._dice.randint(0, size), size, size))
                self._unanswered = page["Entries"][:count]
            if self._unanswered:
                target = f"/v1/event/ack/{consumer}?cursor={self._unanswered[-1]['Cursor']}"
                await call("PUT", target + self._dice.choice(("", "", "&failed")))
                for entry in self._unanswered:
                    self._note_entry(entry)
                self._unanswered = []

    async def _create(self) -> None:
        """Each session has a new name, because an abandoned request may still reach the agent."""
        call = self._target.agent.call
        self._unanswered = []
        while self._consumers:
            await call("DELETE", f"/v1/event/consumer/{self._consumers[-1]}")
            self._consumers.pop()
        self._created += 1
        self._consumers.append(f"{self.name or 'all'}-{self._created}")
        earliest = self._record.logged
        await call("PUT", f"/v1/event/consumer/{self._consumers[-1]}?{urlencode(self._filter)}")
        self._begin(earliest)


class _Stream(Reader):
    kind = Kind.STREAM

    async def _read(self) -> None:
        earliest = self._record.logged
        # HTTP/1.0 has no chunks to decode.
        request = f"GET /v1/event/stream?{urlencode(self._filter)} HTTP/1.0\r\nHost: localhost\r\n"
        if self._position:
            request += f"Last-Event-ID: {self._position}\r\n"
        answer = self._exchange(self._target.agent.http, f"{request}\r\n".encode())
        rest = b""
        async with contextlib.aclosing(answer):
            async for data in answer:
                *messages, rest = re.split(rb"\r\n\r\n|\n\n", rest + data)
                for message in messages:
                    self._take(message.decode(), earliest)

    def _take(self, message: str, earliest: int) -> None:
        """Take a whole message. The response's head counts as one, without known fields."""
        fields = dict(re.findall(r"^(event|data|id): (.*)$", message, re.MULTILINE))
        if "id" in fields:
            self._begin(earliest)
            self._position = fields["id"]
        if "data" in fields:
            self._note_entry(json.loads(fields["data"]))


class _Rpc(Reader):
    kind = Kind.RPC

    async def _read(self) -> None:
        process = self._target.agent.process
        if not process.running:
            return
        pid = process.pid
        try:
            with contextlib.suppress(OSError):
                await self._stream()
            if pid not in self._target.stopped:
                self._note(Closed(self._record.fired))
        finally:
            self._session = None

    async def _stream(self) -> None:
        earliest = self._record.logged
        request = (
            {"Command": "handshake", "Seq": 0},
            {"Version": 1},
            {"Command": "stream", "Seq": 1},
            {"Type": f"user:{self.name}" if self.name else "user"},
        )
        answer = self._exchange(self._target.rpc, b"".join(map(msgpack.packb, request)))
        records = msgpack.Unpacker(raw=True)
        async with contextlib.aclosing(answer):
            async for data in answer:
                records.feed(data)
                for record in records:
                    if b"Payload" in record:
                        self._note_event(record[b"Payload"])
                    elif record[b"Seq"] == 1 and not record[b"Error"]:
                        self._begin(earliest)


class _Follow(Reader):
    """Runs the command, which reconnects by itself. Signals slow it down and pause it."""

    kind = Kind.FOLLOW

    async def _read(self) -> None:
        agent, earliest = self._target.agent, max(self._record.logged - LISTED, 0)
        command = [*self._target.program, "events", "-follow", "-format=json"]
        command += [f"-http-addr={agent.url}", *(f"-name={name}" for name in self._filter.values())]
        log = agent.folder / f"follow-{self.name or 'all'}"
        log.write_bytes(b"")
        try:
            with log.open("rb") as output:
                async with Process("gossip events", command, log=log) as process:
                    rest = b""
                    while process.running:
                        *lines, rest = (rest + output.read()).split(b"\n")
                        for line in lines:
                            self._take(line, earliest)
                        if self.delay or not self._awake.is_set():
                            process.signal(signal.SIGSTOP)
                            await self._pace()
                            process.resume()
                        await asyncio.sleep(0.02)
            self._note(Closed(self._record.fired))
        finally:
            self._session = None

    def _take(self, line: bytes, earliest: int) -> None:
        """Take a line of either output. Some warnings, such as those of a retry, mean no loss.

        The session begins with its first event, because the list also shows its own earlier gaps.
        """
        printed = json.loads(line)
        warning = printed.get("Warning", "")
        count = re.search(r"([0-9]+) events?\b", warning)
        if "Payload" in printed:
            self._begin(earliest)
            self._note_entry(printed)
        elif count or "missing" in warning:
            self._note(Loss(int(count[1]) if count else None, self._record.fired))


READERS: tuple[type[Reader], ...] = (_Feed, _Stream, _Follow, _Rpc, _Consumer)
