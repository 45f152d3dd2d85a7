"""The datagrams with which a sender asks what became of an event: Serf type 64, kinds 3 and 4."""

import re
from dataclasses import dataclass
from enum import StrEnum
from typing import NamedTuple, Self

from gossip.wire.codec import FieldError, Fields, boolean, int64, name, pack, raw, text, uint
from gossip.wire.user_event import RUN_SIZE, SEQ_MAX

__all__ = [
    "MAX_STDERR",
    "Receipt",
    "ReceiptAnswer",
    "ReceiptQuestion",
    "ReceiptState",
    "Subject",
    "answer_from",
    "question_from",
]

MAX_STDERR = 512
"""Most bytes of a handler's standard error in a receipt."""
_ID_SIZE = 36
_COLOR = re.compile(r"\x1b\[[0-9;]*[mK]")


class ReceiptState(StrEnum):
    """What became of an event at one member. The first five are good. Each equals its text."""

    RECEIVED = "received"
    """It has the event. If handlers were asked for, none applies."""
    HANDLED = "handled"
    """All of its handlers for the event succeeded."""
    SUPERSEDED = "superseded"
    """A handler skipped it for a newer event of its name. Any other handlers succeeded."""
    FILTERED = "filtered"
    """The event's filters exclude it."""
    UNSUPPORTED = "unsupported"
    """It is alive but cannot confirm, like an agent of Serf or Consul."""
    FAILED = "failed"
    """A handler failed or was interrupted, or the member no longer knows the outcome."""
    MISSED = "missed"
    """It has given the event up."""
    DOWN = "down"
    """The member has failed."""
    RUNNING = "running"
    """A handler still runs, or waits for its turn."""
    PENDING = "pending"
    """It answers, but lacks the event so far, or is still writing it."""
    SILENT = "silent"
    """It has not answered."""
    LEFT = "left"
    """It left after the event was fired, without an outcome. It may return with one.

    As a member's own answer, it means that a worker is leaving and will never begin the event.
    """

    @property
    def is_good(self) -> bool:
        """Whether nothing is known to have gone wrong, or is still to come."""
        return self in _GOOD

    @property
    def is_final(self) -> bool:
        """Whether the sender stops asking."""
        return self not in _OPEN


_GOOD = frozenset({"received", "handled", "superseded", "filtered", "unsupported"})
_OPEN = frozenset({"running", "pending", "silent", "left"})
_CONCLUDED = frozenset({"unsupported", "down", "silent", "left"})
_ANSWERED = {state.value: state for state in ReceiptState if state not in _CONCLUDED}


class _Pair(NamedTuple):
    state: ReceiptState
    exit: int | None = None


class Receipt(_Pair):
    """One member's state. `exit` is a handler's exit status, negative for a signal, if known.

    It is the pair ``(state, exit)``. Unpacking, comparing, hashing and `_replace` ignore `stderr`
    and `newer`.
    """

    _stderr = ""
    _newer = ""

    def __new__(
        cls,
        state: ReceiptState,
        exit: int | None = None,  # noqa: A002 - the field's name
        stderr: str = "",
        newer: str = "",
    ) -> Self:
        """Take any text as `stderr` and `newer`, and keep what those attributes allow."""
        self = super().__new__(cls, state, exit)
        if stderr and state in {ReceiptState.FAILED, ReceiptState.RUNNING}:
            self._stderr = _printable_end(stderr)
        if newer and state == ReceiptState.SUPERSEDED:
            self._newer = _printable_end(newer[:_ID_SIZE])
        return self

    @property
    def stderr(self) -> str:
        """The end of a failed handler's standard error, or why a `running` one cannot start.

        It has at most `MAX_STDERR` bytes in UTF-8: printable characters, tabs and line feeds.
        """
        return self._stderr

    @property
    def newer(self) -> str:
        """The ID of the event or rollout that superseded this event."""
        return self._newer

    def __repr__(self) -> str:
        pair = super().__repr__()
        return f"{pair[:-1]}, stderr={self.stderr!r})" if self.stderr else pair


def _printable_end(output: str) -> str:
    """Drop colors, turn carriage returns into line feeds, and replace what is not printable."""
    output = _COLOR.sub("", output.rstrip()[-8 * MAX_STDERR :])
    output = output.replace("\r\n", "\n").replace("\r", "\n").rstrip()[-MAX_STDERR:]
    output = "".join(c if c.isprintable() or c in "\t\n" else "?" for c in output)
    return output.encode()[-MAX_STDERR:].decode(errors="ignore").lstrip("\n")


type Subject = tuple[bytes, int, bool]
"""An event's series and number, and whether the outcome of its handlers is wanted."""


@dataclass(slots=True)
class ReceiptQuestion:
    """Asks for a receipt. It is answered at the address that the member list has for `sender`."""

    sender: str
    subject: Subject

    def encode(self) -> bytes:
        """Write the message with its Serf type byte."""
        return b"\x40\x03" + pack(_fields(self.sender, self.subject))


@dataclass(slots=True)
class ReceiptAnswer:
    """The receipt of the member `sender`."""

    sender: str
    subject: Subject
    receipt: Receipt

    def encode(self) -> bytes:
        """Write the message with its Serf type byte."""
        receipt = {"State": self.receipt.state.value, "Exit": self.receipt.exit}
        # On the wire, each of these two states is a similar final state with a flag.
        if self.receipt.state is ReceiptState.SUPERSEDED:
            receipt |= {"State": ReceiptState.HANDLED.value, "Superseded": True}
        if self.receipt.state is ReceiptState.LEFT:
            receipt |= {"State": ReceiptState.FILTERED.value, "Left": True}
        if self.receipt.stderr:
            receipt["Stderr"] = self.receipt.stderr
        if self.receipt.newer:
            receipt["Newer"] = self.receipt.newer
        return b"\x40\x04" + pack(_fields(self.sender, self.subject) | receipt)


def _fields(sender: str, subject: Subject) -> dict[str, object]:
    run, seq, handled = subject
    return {"From": sender, "Run": run, "Seq": seq, "Handled": handled}


def question_from(f: Fields) -> ReceiptQuestion:
    """Read the map of a question."""
    return ReceiptQuestion(name(f, b"From"), _subject(f))


def answer_from(f: Fields) -> ReceiptAnswer:
    """Read the map of an answer."""
    if (state := _ANSWERED.get(text(f, b"State"))) is None:
        raise FieldError(b"State", "it is no state that a member reports")
    if state is ReceiptState.HANDLED and boolean(f, b"Superseded"):
        state = ReceiptState.SUPERSEDED
    if state is ReceiptState.FILTERED and boolean(f, b"Left"):
        state = ReceiptState.LEFT
    status = None if f.get(b"Exit") is None else int64(f, b"Exit")
    receipt = Receipt(state, status, text(f, b"Stderr"), text(f, b"Newer"))
    return ReceiptAnswer(name(f, b"From"), _subject(f), receipt)


def _subject(f: Fields) -> Subject:
    if len(run := raw(f, b"Run")) != RUN_SIZE:
        raise FieldError(b"Run", f"it does not have {RUN_SIZE} bytes")
    return run, uint(f, b"Seq", SEQ_MAX), boolean(f, b"Handled")
