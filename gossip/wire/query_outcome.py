"""How a member's handlers fared with a query. Serf has no such message.

A query with `QueryFlag.OUTCOME` asks for it. Serf and Consul ignore that flag and never set
it, so they neither send nor receive outcomes. An outcome is a response without a payload. Its flags
hold everything, so no text of a handler leaves the machine:

    bit 6: `QueryFlag.OUTCOME`    bits 8-15: state    bits 16-24: exit status + 256, or 0
"""

from enum import IntEnum
from typing import NamedTuple

from gossip.wire.serf import QueryFlag

__all__ = ["QueryOutcome", "QueryState", "outcome_from"]

_EXIT_OFFSET = 256


class QueryState(IntEnum):
    """What became of a query at one member. Of several handlers, the highest state counts."""

    NO_HANDLER = 1
    NO_ANSWER = 2
    """The handler succeeded and had nothing to say."""
    PASSED_ON = 3
    """A subscriber has the query, and may answer it or not."""
    ANSWERED = 4
    RUNNING = 5
    """A handler has not ended yet. Another outcome follows if it ends before the deadline."""
    BUSY = 6
    """Too many queries were waiting for the handler."""
    TOO_LARGE = 7
    NOT_STARTED = 8
    TIMED_OUT = 9
    FAILED = 10

    @property
    def is_failure(self) -> bool:
        """Whether a handler did not run, did not succeed, or could not send its answer."""
        return self >= QueryState.BUSY


class QueryOutcome(NamedTuple):
    """One member's state. `exit` is a failed program's exit status, negative for a signal."""

    state: QueryState
    exit: int | None = None

    @property
    def flags(self) -> int:
        """The flags of the response that carries it."""
        status = 0
        if self.exit is not None and abs(self.exit) < _EXIT_OFFSET:
            status = self.exit + _EXIT_OFFSET
        return QueryFlag.OUTCOME | self.state << 8 | status << 16


def outcome_from(flags: int) -> QueryOutcome:
    """Read the flags of a response. A state of a later release counts as a failure."""
    try:
        state = QueryState(flags >> 8 & 0xFF)
    except ValueError:
        state = QueryState.FAILED
    status = flags >> 16 & 0x1FF
    return QueryOutcome(state, status - _EXIT_OFFSET if status else None)
