"""Records each run of a handler, watch or check, if a plan of ``gossip simulate`` has started the agent.

The simulator names a file in `VARIABLE`, and the agent appends one line of JSON for each fact:

    {"key": "9f3c", "kind": "handler", "name": "event handler for user:deploy to ./deploy.sh", ...}
    {"key": "9f3c", "run": [4711, 1], "began": 52.1, "events": ["deploy"], "is_fired": true}
    {"key": "9f3c", "run": [4711, 1], "began": 52.1, ..., "ended": 53.4, "outcome": "failed", "why": "..."}

The first line defines a handler. The second says that its program runs, and the third how it ended.
A run that cannot start has only the third. `run` is the agent's process ID and a counter. The times are
monotonic, and so equal in all processes of a machine.

A file outlasts a kill of the agent, and does not depend on the log's level. Without the variable, nothing
is written. The format is private to one release, because the simulator starts its own agents.
"""

import json
import os
import time
from contextlib import contextmanager
from functools import cache
from itertools import count
from typing import Literal, Self
lazy from collections.abc import Iterator, Sequence

from gossip.handlers.runner import NotStartedError
lazy from agent.process.programs import Noting

__all__ = ["Outcome", "RunNote", "is_noting", "note_definition"]

VARIABLE = "GOSSIP_SIMULATED_RUNS"
_numbers = count(1)


type Outcome = Literal["succeeded", "failed", "not started", "not reached", "interrupted"]
"""How a run ended. "not reached" is an HTTP request that was not sent: its server may only be late."""


@cache
def _file() -> int | None:
    """Open the file. The variable is removed, so that an agent which a handler starts writes nothing."""
    path = os.environ.pop(VARIABLE, "")
    return os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600) if path else None


def is_noting() -> bool:
    """Whether a plan has started this agent."""
    return _file() is not None


def _append(fact: dict[str, object]) -> None:
    if (file := _file()) is not None:
        os.write(file, json.dumps(fact).encode() + b"\n")


def note_definition(key: str, kind: str, name: str, *, is_for_events: bool = False) -> None:
    """Record that a ``handler``, ``watch`` or ``check`` exists. Its runs have the same `key`.

    A watch that `is_for_events` also runs once without any, which tests little.
    """
    _append({"key": key, "kind": kind, "name": name, "is_for_events": is_for_events})


class RunNote:
    """One run. As a context manager, it records the end of a run that raises.

    Args:
        key: see `note_definition`.
        events: the names of the user events or of the query, or the kind of the member event.
        is_fired: those are user events.
        unstarted: the outcome of a run that raises `NotStartedError`.
    """

    def __init__(
        self,
        key: str,
        events: Sequence[str] = (),
        *,
        is_fired: bool = False,
        unstarted: Outcome = "not started",
    ) -> None:
        self.has_begun = False
        self._unstarted = unstarted
        self._fact: dict[str, object] = {
            "key": key,
            "run": (os.getpid(), next(_numbers)),
            "began": time.monotonic(),
            "events": events,
            "is_fired": is_fired,
        }

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        if isinstance(error, NotStartedError):
            self.end(self._unstarted, str(error))
        elif error is not None and self.has_begun:
            self.end("interrupted")

    def begin(self) -> None:
        """Record that the program or the request is under way."""
        self.has_begun = True
        self._fact["began"] = time.monotonic()
        _append(self._fact)

    def beginning_with(self, noting: Noting) -> Noting:
        """Return a `Noting` that also calls `begin`, so that a fault at that moment finds the program."""

        @contextmanager
        def begin(pid: int) -> Iterator[None]:
            with noting(pid):
                self._fact["pid"] = pid
                self.begin()
                yield

        return begin if is_noting() else noting

    def end(self, outcome: Outcome, why: str = "") -> None:
        """Record the result. `why` must hold no secret."""
        _append(self._fact | {"ended": time.monotonic(), "outcome": outcome, "why": why})
