"""The order in which one round of local changes is written to the catalog.

Readers see the catalog after every write, and take a missing check for a healthy one. Changes keep
their order, so that a switch from one instance to another never leaves none in between. These
exceptions keep a failing instance out of ``?passing``:

1. A service is written with all its checks that fit, the worst first. The catalog may have lost them.
2. A changed service goes before the changes of its checks, so it does not outlive them either.
3. The node's failing checks go before a registration. An unchanged one is repeated only if it is
   critical, because each repetition costs a write, and a warning can last for months.
4. The removal or recovery of a failing check goes last, if another failing check waits to take its
   place. Otherwise it keeps its place, as the end of a maintenance may be the first half of a switch.

A write has the entry's current state, which leaves two rare gaps. A switch can be reversed if an
earlier change of the old instance is still waiting, or if one reload makes both of its halves. And if
a failing check moves to another service, its former one can pass until its own failing check is written.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from agent.local.changes import Kind
from agent.model.entries import Status

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from agent.local.changes import LocalChange
    from agent.local.checks import Check
    from agent.local.state import LocalState
    from agent.model.entries import CheckEntry

__all__ = ["MAX_TOGETHER", "Repeat", "Round", "sent_with_service"]

MAX_TOGETHER = 64 * 1024
"""Characters of checks that are sent with their service. Further checks are sent singly."""
CHECK_OVERHEAD = 100
"""Characters that a check counts besides its notes and output, so that thousands do not fit."""
_WORST_FIRST = (Status.CRITICAL, Status.WARNING, Status.PASSING)


class Repeat(NamedTuple):
    """An unchanged check that is written again, in case the catalog has lost the node."""

    check: Check


def sent_with_service(checks: Iterable[Check]) -> list[CheckEntry]:
    """Return as many of a service's checks as fit into its write, the worst first.

    If it fails, that one always goes along, or the service would pass without it.
    """
    entries: list[CheckEntry] = []
    room = MAX_TOGETHER
    for check in sorted(checks, key=lambda one: _WORST_FIRST.index(one.entry.status)):
        size = CHECK_OVERHEAD + len(check.entry.output) + len(check.entry.notes)
        is_decisive = not entries and check.entry.status is not Status.PASSING
        if size <= room or is_decisive:
            room -= size
            entries.append(check.entry)
    return entries


class Round:
    """Yields the writes for the `due` changes. Finish and settle each before you take the next.

    The local state can change during a write, so each decision reads it anew.
    """

    def __init__(self, local: LocalState, due: Iterable[LocalChange]) -> None:
        self._local = local
        self._changes = local.changes
        self._due = due
        self._has_repeated = False

    def __iter__(self) -> Iterator[LocalChange | Repeat]:
        last = []
        for change in self._due:
            if not self._unwritten(change):
                continue
            if change.kind is Kind.SERVICE:
                yield from self._service(change.id)
            elif any(self._successors(change)):
                last.append(change)
            else:
                yield from self._check(change)
        for change in last:
            for successor in self._successors(change):  # those that have come during this round
                yield from self._check(successor)
            yield from self._check(change)

    def _service(self, service_id: str) -> Iterator[LocalChange | Repeat]:
        if self._changes.get(Kind.SERVICE, service_id) and service_id in self._local.services:
            yield from self._failing_checks_of_node()
        if change := self._changes.get(Kind.SERVICE, service_id):
            yield change

    def _check(self, due: LocalChange) -> Iterator[LocalChange | Repeat]:
        if (change := self._unwritten(due)) is None:
            return
        if service_id := self._service_of(change):
            yield from self._service(service_id)
        # If the service or the check has changed during that write, the next round has both.
        if self._unwritten(due) == change and not self._changes.get(Kind.SERVICE, service_id):
            yield change

    def _successors(self, due: LocalChange) -> Iterator[LocalChange]:
        """If a change ends a failure, yield the unwritten failing checks of the same instances."""
        change = self._unwritten(due)
        if change is None or not self._ends_failure(change):
            return
        service_id = self._service_of(change)
        for owner in ("", service_id) if service_id else ("", *self._local.services):
            yield from self._changed_failing_checks(owner)

    def _ends_failure(self, change: LocalChange) -> bool:
        check = self._local.checks.get(change.id)
        return change.was_failing and (check is None or check.entry.status is Status.PASSING)

    def _unwritten(self, due: LocalChange) -> LocalChange | None:
        """Return the latest change of an entry, unless another write has covered the `due` one."""
        change = self._changes.get(due.kind, due.id)
        return change if change and change.since <= due.version else None

    def _service_of(self, change: LocalChange) -> str:
        check = self._local.checks.get(change.id)
        return change.service_id if check is None else check.entry.service_id

    def _failing_checks_of_node(self) -> Iterator[LocalChange | Repeat]:
        if not self._has_repeated:
            self._has_repeated = True
            for check in self._failing_checks(""):
                if check.entry.status is Status.CRITICAL and not self._urgent_change_of(check):
                    yield Repeat(check)
        yield from self._changed_failing_checks("")

    def _changed_failing_checks(self, service_id: str) -> Iterator[LocalChange]:
        for check in self._failing_checks(service_id):
            if change := self._urgent_change_of(check):
                yield change

    def _failing_checks(self, service_id: str) -> Iterator[Check]:
        """Yield the failing checks of a service, or with "" those of the node."""
        for check in self._local.checks.of(service_id):
            is_current = self._local.checks.get(check.entry.check_id) is check
            if is_current and check.entry.status is not Status.PASSING:
                yield check

    def _urgent_change_of(self, check: Check) -> LocalChange | None:
        change = self._changes.get(Kind.CHECK, check.entry.check_id)
        return change if change and change.urgent else None
