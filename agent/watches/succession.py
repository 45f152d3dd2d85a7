"""Gives the handlers that a start or reload adds the waiting events of those that it removes.

`gossip.handlers.inheritance` decides which events these are. This module tells the removed
handlers and the log.
"""

import logging
from typing import NamedTuple
lazy from collections.abc import Callable, Iterable, Sequence

from agent.logs.lines import Value
from gossip.handlers.cursors import UNKNOWN
from gossip.handlers.event_reader import warn_missed
from gossip.handlers.inheritance import inherit, stored_legacy
from gossip.handlers.selection import count_unfinished
lazy from agent.watches.plan_runner import PlanRunner
lazy from gossip.delivery.event_feed import EventFeed
lazy from gossip.handlers.cursors import ProgressFile, ReaderState
lazy from gossip.handlers.event_reader import EventReader
lazy from gossip.handlers.inheritance import Legacy
lazy from gossip.handlers.journal import RunJournal
lazy from gossip.handlers.runner import HandlerOptions
lazy from gossip.handlers.selection import Taken

__all__ = ["Succession", "log_inheritance"]

log = logging.getLogger(__name__)


class _Removed(NamedTuple):
    description: str
    legacy: Legacy
    hand_over: Callable[[Sequence[Taken]], None]


class Succession:
    """The handlers that one start or reload removes. A new handler would begin at `until`."""

    def __init__(self, feed: EventFeed, journal: RunJournal, until: int) -> None:
        self._feed = feed
        self._journal = journal
        self._until = until
        self._removed: list[_Removed] = []
        self._readers: list[EventReader] = []
        self._lost: dict[ProgressFile, set[int]] = {}
        self._unfinished: list[tuple[ReaderState, set[int]]] = []  # with the inherited positions

    def add_running(self, runner: PlanRunner, reader: EventReader) -> None:
        """Add a handler that has just been told to stop."""
        self._readers.append(reader)
        self._removed.append(
            _Removed(runner.options.description, reader.legacy(), reader.hand_over)
        )

    def add_stored(self, files: Iterable[ProgressFile]) -> None:
        """Add the handlers that have left these files."""
        for file in files:
            self._add_stored(file)

    def bequeath(self, heir: HandlerOptions, file: ProgressFile) -> list[Sequence[str]]:
        """Store a new handler's inheritance in its file.

        Returns:
            The fingerprints of the handlers that it may continue. Their orphans must end first.
        """
        legacies = [one.legacy for one in self._removed]
        found = inherit(self._feed, heir, legacies, self._until)
        if found is None:
            return []
        file.create_with(found.state)
        self._lost[file] = found.doubtful | found.interrupted
        reason = "a removed handler had begun them, or a later one"
        warn_missed(heir.description, len(found.doubtful), reason)
        formers: list[Sequence[str]] = []
        for one in self._removed:
            events = list(filter(one.legacy.took, found.events))
            if events:
                one.hand_over(events)
                log_inheritance(heir.description, one.description, len(events))
            if events or any(cut.position in found.interrupted for cut in one.legacy.interrupted):
                formers.append(one.legacy.state.fingerprints)
        return formers

    def follow_last_runs(self, heir: EventReader, file: ProgressFile) -> None:
        """Have a new handler notified if a removed one does not finish the run that it has begun."""
        heir.lost = self._lost.get(file, set())
        for reader in self._readers:
            reader.heirs.append(heir)

    def warn_of_stored_losses(self) -> None:
        """Warn about the events of the stored handlers that no new one has inherited."""
        for saved, inherited in self._unfinished:
            lost = count_unfinished(self._feed, saved) - len(inherited)
            warn_missed("a removed watch or handler", lost, "no other has inherited them")

    def _add_stored(self, file: ProgressFile) -> None:
        saved, record = file.state or UNKNOWN, self._journal.record_for(file)
        inherited: set[int] = set()

        def hand_over(events: Sequence[Taken]) -> None:
            inherited.update(taken.position for taken in events)
            self._journal.withdraw(record.key, events)

        # The file has no command, which may hold secrets.
        names = ",".join(name or "all events" for name in saved.names)
        legacy = stored_legacy(self._feed, saved, record, self._until)
        self._removed.append(_Removed(f"the removed handler for {names}", legacy, hand_over))
        self._unfinished.append((saved, inherited))


def log_inheritance(heir: str, removed: str, count: int) -> None:
    """Warn of an inheritance, because the handler may have been removed to get rid of its events."""
    text = "handler inherits waiting events count=%d watch=%s from=%s"
    log.warning(text, count, Value(heir), Value(removed))
