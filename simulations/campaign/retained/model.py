"""What a pool should retain and its handlers should run, given what was fired and forgotten.

It must not know the implementation. Each event has a payload of its own, by which it is recognized.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from typing import NamedTuple

__all__ = ["NAMES", "Change", "Event", "Install", "Model"]

NAMES = ("deploy", "config")


class Event(NamedTuple):
    """A fired event; a greater one is newer. It selects the members of `app`, or without one, all."""

    ltime: int
    id: str
    name: str
    app: str
    payload: bytes

    def __repr__(self) -> str:
        return f"{self.payload.decode()} ({self.name} for {self.app or 'all'} at {self.ltime})"


class Change(NamedTuple):
    """An event was retained or forgotten. For each name and selector, the greatest change wins."""

    event: Event
    forgets: bool = False


@dataclass
class Install:
    """A member from its first start until its disk is lost.

    Attributes:
        app: the value of its tag.
        handlers: by name, whether the handler is a `latest` one.
        ran: the payloads that they got, in order.
        unshared: its changes since the last calm, of which it may have the only copy.
    """

    name: str
    app: str
    handlers: dict[str, bool]
    ran: list[bytes] = field(default_factory=list)
    unshared: list[Change] = field(default_factory=list)


class Model:
    """The truth of one run.

    Attributes:
        events: all that were fired, by payload.
        violations: each begins with the number of its rule.
        covered: how often each situation came about.
        is_reachable: since the last calm, everybody could reach a member that was present at it.
    """

    def __init__(self) -> None:
        self.events: dict[bytes, Event] = {}
        self.violations: list[str] = []
        self.covered: Counter[str] = Counter()
        self.is_reachable = True
        self._certain: set[Change] = set()
        self._possible: set[Change] = set()  # their only copy may have been on a lost disk
        self._obsolete: set[bytes] = set()  # forgotten or replaced before the last calm

    def lose_disk(self, install: Install) -> None:
        """Allow the pool to lose a member's last changes."""
        self._possible.update(install.unshared)

    def note_catch_up(self, install: Install, payload: bytes) -> None:
        """Judge a run that cannot have come from an ordinary copy."""
        event = self.events[payload]
        self.covered["catch-up"] += 1
        if not install.handlers[event.name] or event.app not in {"", install.app}:
            self.violations.append(f"E13 {install.name} ran {event}, which is not for its handler")
        if payload in self._obsolete and self.is_reachable:
            self.violations.append(f"E12 {install.name} ran the obsolete {event}")

    def check_calm(self, running: list[Install], listed: dict[str, set[bytes]]) -> None:
        """Judge a calm pool, whose members list these retained events."""
        for install in running:
            self._certain.update(install.unshared)
            install.unshared.clear()
        self._accept_survivors(listed[running[0].name])
        winners = _winners(self._certain)
        retained = {one.event.payload for one in winners if not one.forgets}
        forgotten = {one.event.payload for one in self._certain if one.forgets}
        for install in running:
            found = listed[install.name]
            if found != retained:
                rule = "E12" if found & forgotten else "E11"
                text = f"{install.name} lists {sorted(found)}, not {sorted(retained)}"
                self.violations.append(f"{rule} {text}")
            self.check_order(install)
            for payload in sorted(retained):
                self._check_promise(install, self.events[payload])
        self._obsolete = {one.event.payload for one in self._certain} - retained
        self.is_reachable = True

    def check_order(self, install: Install) -> None:
        """Judge the sequence of a member's runs."""
        for name, is_latest in install.handlers.items():
            runs = self._runs(install, name)
            if len(set(runs)) < len(runs) or (is_latest and runs != sorted(runs)):
                self.violations.append(f"E10 {install.name} ran {runs}")

    def _check_promise(self, install: Install, event: Event) -> None:
        if install.handlers.get(event.name) and event.app in {"", install.app}:
            self.covered["promise checked"] += 1
            if not any(run >= event for run in self._runs(install, event.name)):
                self.violations.append(f"E9 {install.name} has not run {event}")

    def _runs(self, install: Install, name: str) -> list[Event]:
        events = (self.events[payload] for payload in install.ran)
        return [event for event in events if event.name == name]

    def _accept_survivors(self, listed: set[bytes]) -> None:
        """Make the possible changes certain that are needed to explain a list."""
        for change in sorted(self._possible):
            if not change.forgets and change.event.payload in listed:
                self._certain.add(change)
        for winner in _winners(self._certain):
            if not winner.forgets and winner.event.payload not in listed:
                rivals = (one for one in self._possible if _key(one) == _key(winner))
                forgets = (one for one in rivals if one.forgets and one > winner)
                self._certain.add(min(forgets, default=winner))


def _key(change: Change) -> tuple[str, str]:
    return change.event.name, change.event.app


def _winners(changes: set[Change]) -> list[Change]:
    return list({_key(change): change for change in sorted(changes)}.values())
