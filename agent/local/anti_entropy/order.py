"""The order in which one round of local changes is written to the catalog.

Readers see the catalog after every write, and take a missing check for a healthy one. Changes keep
their order, so that a switch from one instance to another never leaves none in between. These
exceptions keep a failing instance out of ``?passing``:

1. A service is written with all its checks that fit, the worst first. The catalog may have lost them.
2. A changed service goes before the changes of its checks, so it does not outlive them either.
3. The node's failing checks go before a registration. Unchanged ones are repeated, the worst first,
   because the catalog may have lost the node. A repetition does not carry a deferred output.
4. The removal or recovery of a failing check goes last, if another failing check waits to take its
   place. Otherwise it keeps its place, as the end of a maintenance may be the first half of a switch.

A write has the entry's current state, which leaves two rare gaps. A switch can be reversed if the old
instance has an earlier change in the same round, or if one reload makes both of its halves. And if a
failing check moves to another service, its former one can pass until its own failing check is written.
"""

from itertools import chain, islice, takewhile
from typing import NamedTuple
lazy from collections.abc import Iterable, Iterator

from agent.local.changes import Kind
from agent.model.entries import Status
lazy from agent.local.changes import LocalChange
lazy from agent.local.checks import Check
lazy from agent.local.state import LocalState
lazy from agent.model.entries import CheckEntry

__all__ = ["MAX_REPEATS", "MAX_TOGETHER", "Repeat", "Round", "sent_with_service"]

MAX_TOGETHER = 64 * 1024
"""Characters of checks that are sent with their service. Further checks are sent singly."""
CHECK_OVERHEAD = 100
"""Characters that a check counts besides its notes and output, so that thousands do not fit."""
MAX_REPEATS = 8
"""Unchanged checks of the node that one round repeats. Thousands would hold up a registration."""
_WORST_FIRST = (Status.CRITICAL, Status.WARNING, Status.PASSING)


class Repeat(NamedTuple):
    """An unchanged check that is written again, in case the catalog has lost the node."""

    check: "Check"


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

    Args:
        local: the services, the checks and their changes.
        due: the changes to write, oldest first.
        left_over: services that a full sync has found only in the catalog. They are removed before
            any check is written singly, because a token cannot take a check from another service.
    """

    def __init__(
        self, local: LocalState, due: Iterable[LocalChange], left_over: Iterable[str] = ()
    ) -> None:
        self._local = local
        self._changes = local.changes
        self._due = due
        self._left_over = iter(left_over)
        self._began = local.changes.version
        self._has_repeated = False

    def __iter__(self) -> Iterator[LocalChange | Repeat]:
        last = []
        waiting: set[str] = set()  # whose checks wait for a successor; true until the next write
        for due in self._due:
            if (change := self._unwritten(due)) is None:
                continue
            if change.kind is Kind.CHECK and self._goes_last(change, waiting):
                last.append(due)
                continue
            yield from self._write(due)
            waiting.clear()
        for due in last:
            for successor in self._successors(due):  # those that have come during this round
                yield from self._check(successor)
            yield from self._check(due)

    def _goes_last(self, change: LocalChange, waiting: set[str]) -> bool:
        """Whether a check's change must wait. `waiting` saves scans, which would block the loop."""
        service_id = self._service_of(change)
        if service_id and service_id not in self._local.services:
            return True  # it goes with its service anyway, so it must not delay other changes
        if not self._ends_failure(change):
            return False
        if service_id not in waiting and any(self._successors(change)):
            waiting.add(service_id)
        return service_id in waiting

    def _write(self, due: LocalChange) -> Iterator[LocalChange | Repeat]:
        return self._service(due.id) if due.kind is Kind.SERVICE else self._check(due)

    def _service(self, service_id: str) -> Iterator[LocalChange | Repeat]:
        if self._changes.get(Kind.SERVICE, service_id) and service_id in self._local.services:
            yield from self._good_news_before_failure(service_id)
            yield from self._failing_checks_of_node()
        if change := self._changes.get(Kind.SERVICE, service_id):
            yield change

    def _good_news_before_failure(self, service_id: str) -> Iterator[LocalChange | Repeat]:
        """If a service has begun to fail during this round, yield the healthy ones that came first.

        Its write carries that failure, which would otherwise overtake the first half of a switch.
        """
        changes = self._changed_failing_checks(service_id)
        failures = {change for change in changes if change.since > self._began}
        if not failures:
            return
        for change in takewhile(lambda one: one not in failures, self._changes.pending()):
            if change.urgent and self._is_healthy(self._service_of(change)):
                yield from self._write(change)

    def _is_healthy(self, service_id: str) -> bool:
        failing = chain(self._failing_checks(service_id), self._failing_checks(""))
        return service_id in self._local.services and not any(failing)

    def _check(self, due: LocalChange) -> Iterator[LocalChange | Repeat]:
        if (change := self._unwritten(due)) is None:
            return
        if service_id := self._service_of(change):
            yield from self._service(service_id)
        if self._unwritten(due):
            for left_over in self._left_over:
                yield from self._service(left_over)
        # If the service or the check has changed during those writes, the next round has both.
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
        if change.kind is Kind.SERVICE:
            return change.id
        check = self._local.checks.get(change.id)
        return change.service_id if check is None else check.entry.service_id

    def _failing_checks_of_node(self) -> Iterator[LocalChange | Repeat]:
        if not self._has_repeated:
            self._has_repeated = True
            unchanged = (
                check
                for status in (Status.CRITICAL, Status.WARNING)
                for check in self._failing_checks("")
                if check.entry.status is status and not self._urgent_change_of(check)
            )
            yield from map(Repeat, islice(unchanged, MAX_REPEATS))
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
