"""Stores the members that the handlers take for alive, so that the next start can tell who went.

The snapshot cannot say that. A leave empties it, and it is ahead of the handlers by the time that
their events wait.

The file is a `RecordFile`. A member enters it when its join is published, and goes when the first
run for its failure or leave begins. So a departure that still waits at a stop is reported by the
next start, and one that has begun a run is not repeated. All handlers share the list.
"""

import asyncio
from contextlib import suppress
from typing import NamedTuple
lazy from collections.abc import Iterable
lazy from pathlib import Path

from gossip.events import Member, MemberStatus
from gossip.handlers.cursors import MAX_WAIT
from gossip.system.record_file import RecordFile

__all__ = ["FILE_NAME", "KnownMembers"]

FILE_NAME = "members"
"""The file in the agent's folder for events."""
MAX_WAITING = 4096
"""Departures that stay stored while they wait for a run. A handler's queue holds no more."""


class _Tag(NamedTuple):
    key: str
    value: str


class _Record(NamedTuple):
    """The part of a member that a handler gets. A name's last record counts."""

    name: str
    addr: str = ""
    port: int = 0
    tags: tuple[_Tag, ...] = ()
    is_gone: bool = False

    @classmethod
    def of(cls, member: Member) -> _Record:
        tags = tuple(_Tag(key, value) for key, value in member.tags.items())
        return cls(member.name, member.addr, member.port, tags)

    def member(self) -> Member:
        tags = {tag.key: tag.value for tag in self.tags}
        versions = (0,) * 6
        return Member(self.name, self.addr, self.port, tags, MemberStatus.ALIVE, *versions)


class KnownMembers:
    """The other members whose join the handlers have had, but not their failure or leave."""

    def __init__(self, own_name: str, path: Path | None) -> None:
        self._own_name = own_name
        self._records: dict[str, _Record] = {}
        self._waiting: dict[str, Member] = {}  # departures that have had no run, oldest first
        self._file = RecordFile(path, _Record, lambda: list(self._records.values()))

    async def open(self) -> list[Member]:
        """Load the file, and return the members that the previous start left in it."""
        await self._file.load(self._apply)
        return [record.member() for record in self._records.values()]

    async def close(self) -> None:
        """Write what is left. Idempotent."""
        await self._file.close()

    def clear(self) -> None:
        """Forget all members, because no handler follows them."""
        self._waiting.clear()
        if self._records:
            self._records.clear()
            self._file.rewrite()

    def note_alive(self, members: Iterable[Member]) -> None:
        """Store members that have joined or changed."""
        changed = []
        for member in members:
            self._waiting.pop(member.name, None)
            record = _Record.of(member)
            if member.name != self._own_name and record != self._records.get(member.name):
                changed.append(record)
        self._store(changed)

    def note_gone(self, members: Iterable[Member]) -> None:
        """Remove members whose departure needs no further run."""
        gone = []
        for member in members:
            self._waiting.pop(member.name, None)
            if member.name in self._records:
                gone.append(_Record(member.name, is_gone=True))
        self._store(gone)

    def note_waiting(self, members: Iterable[Member]) -> None:
        """Keep departed members until `begin_run`."""
        self._waiting.update((member.name, member) for member in members)
        if len(self._waiting) > MAX_WAITING:
            self.note_gone(list(self._waiting.values())[:-MAX_WAITING])

    async def begin_run(self, members: Iterable[Member]) -> None:
        """Remove the departed members of a run, and wait for the disk unless it is slow."""
        # By identity, because a member may have returned and gone again since this event.
        departed = [one for one in members if self._waiting.get(one.name) is one]
        if departed:
            self.note_gone(departed)
            with suppress(TimeoutError):
                async with asyncio.timeout(MAX_WAIT):
                    await self._file.written()

    def _store(self, records: list[_Record]) -> None:
        for record in records:
            self._apply(record)
        self._file.add(records, sync=True)

    def _apply(self, record: _Record) -> None:
        if record.is_gone:
            self._records.pop(record.name, None)
        else:
            self._records[record.name] = record
