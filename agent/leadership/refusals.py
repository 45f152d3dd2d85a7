"""The overlay's memory of bad news that the store had no room for; see `agent.leadership.overlay`.

A refused write can make a stored check look worse, or take a stored instance out of the health of
its service. So there is at most one note for each entry of the catalog. A note ends when its entry
changes, when a later write says otherwise, or when the disk works and nobody repeats the write.
"""

import asyncio
from dataclasses import replace
from typing import NamedTuple

from agent.model.entries import (
    SERF_CHECK,
    CheckEntry,
    Registration,
    ServiceEntry,
    Status,
    are_two_nodes,
    folded,
)
from agent.store.watch import Topic
lazy from agent.model.entries import CatalogWrite
lazy from agent.store.store import Store

__all__ = ["Refusals"]

KEEP = 120.0
"""Seconds that a note outlasts its write, unless the disk still fails. By then, even the agents of a
pool of 2,000 have repeated theirs."""
SWEEP_INTERVAL = 10.0
"""Seconds between looks for notes that have ended."""
MAX_OUTPUT = 4096
"""Characters of a refused output that are kept."""
UNSTORED = "(The catalog could not store this status yet.)"
"""Added to a check's notes. Its agent compares them, and so repeats the write until it is stored."""
_BEST_FIRST = (Status.PASSING, Status.WARNING, Status.CRITICAL)


class _Note(NamedTuple):
    """What is shown in place of a stored entry. For an instance, that is nothing."""

    stored: CheckEntry | ServiceEntry
    shown: CheckEntry | None
    refused_at: float


class Refusals:
    """The notes of one store. False while there are none."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._catalog = store.catalog
        self._loop = asyncio.get_running_loop()
        self._notes: dict[tuple[type, str, str], _Note] = {}
        self._sweeper: asyncio.TimerHandle | None = None

    def __bool__(self) -> bool:
        return bool(self._notes)

    def shown(self, check: CheckEntry) -> CheckEntry:
        """Return a stored check with the worse status that was refused, if there is one."""
        note = self._notes.get(_key(check))
        return note.shown if note and note.shown and note.stored == check else check

    def hides(self, service: ServiceEntry) -> bool:
        """Whether the deregistration of a stored instance was refused."""
        note = self._notes.get(_key(service))
        return note is not None and note.stored == service

    def hear(self, write: CatalogWrite, *, is_refused: bool) -> None:
        """Learn from a write. One that succeeds counts too: it may have had nothing to change."""
        if not (is_refused or self._notes):
            return
        if isinstance(write, Registration):
            if self._is_about(write.node.node, write.node.id):
                self._hear_registration(write, is_refused=is_refused)
        elif is_refused and self._is_about(write.node, write.node_id):
            service = self._catalog.service(write.node, write.service_id)
            if service is not None:
                self._remember(service, None)

    def close(self) -> None:
        """Stop the timer. The next refusal starts it again."""
        if self._sweeper is not None:
            self._sweeper.cancel()
            self._sweeper = None

    def _is_about(self, name: str, node_id: str) -> bool:
        """Whether a write is about the stored node, rather than another with its name."""
        node = self._catalog.node_entry(name)
        return node is not None and not are_two_nodes(node.id, node_id)

    def _hear_registration(self, write: Registration, *, is_refused: bool) -> None:
        node = write.node.node
        if write.service and (service := self._catalog.service(node, write.service.id)):
            self._forget(service)
        for check in write.checks:
            stored = self._catalog.check(node, check.check_id)
            if stored is None or stored.check_id == SERF_CHECK:  # gossip decides that one
                continue
            if is_refused and _BEST_FIRST.index(check.status) > _BEST_FIRST.index(stored.status):
                output, notes = check.output[:MAX_OUTPUT], f"{stored.notes} {UNSTORED}".lstrip()
                shown = replace(stored, status=check.status, output=output, notes=notes)
                self._remember(stored, shown)
            else:
                self._forget(stored)

    def _remember(self, stored: CheckEntry | ServiceEntry, shown: CheckEntry | None) -> None:
        before = self._notes.get(_key(stored))
        note = self._notes[_key(stored)] = _Note(stored, shown, self._loop.time())
        if before is None or (before.stored, before.shown) != (stored, shown):
            self._wake(*filter(None, (before, note)))
        if self._sweeper is None:
            self._sweeper = self._loop.call_later(SWEEP_INTERVAL, self._sweep)

    def _forget(self, entry: CheckEntry | ServiceEntry) -> None:
        if note := self._notes.pop(_key(entry), None):
            self._wake(note)

    def _sweep(self) -> None:
        for note in list(self._notes.values()):
            is_old = self._loop.time() >= note.refused_at + KEEP and not self._store.disk.problem
            if is_old or not self._is_stored(note.stored):
                self._forget(note.stored)
        self._sweeper = self._loop.call_later(SWEEP_INTERVAL, self._sweep) if self._notes else None

    def _is_stored(self, entry: CheckEntry | ServiceEntry) -> bool:
        if isinstance(entry, CheckEntry):
            return self._catalog.check(entry.node, entry.check_id) == entry
        return self._catalog.service(entry.node, entry.id) == entry

    def _wake(self, *notes: _Note) -> None:
        """Raise the indexes of the answers that these notes have entered or left."""
        topics = set()
        for stored, shown, _ in notes:
            if shown is not None:
                topics.add(Topic("state", shown.status))
            if not self._is_stored(stored):
                continue  # a write has woken the other queries
            if isinstance(stored, CheckEntry):
                topics |= self._catalog.topics_of(stored)
            else:
                topics.add(Topic("health", folded(stored.service)))
        self._store.watch.run_ahead(topics, self._store.index)


def _key(entry: CheckEntry | ServiceEntry) -> tuple[type, str, str]:
    return type(entry), entry.node, entry.check_id if isinstance(entry, CheckEntry) else entry.id
