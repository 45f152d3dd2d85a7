"""Keeps the receipts of a rollout, and prints its batches and its result."""

from __future__ import annotations

import sys
from collections import Counter
from itertools import groupby
from typing import TYPE_CHECKING, Any

from agent.commands.receipts import ending_of, show_progress
from agent.commands.support.base import printable, write_error
from gossip.serf.event_log.verdict import NO_EVIDENCE, reason_for
from gossip.wire.receipt import ReceiptState

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from agent.commands.support.base import Context

__all__ = ["LEFT", "NOT_STARTED", "Report"]

LEFT, NOT_STARTED = "left", "not started"
"""The two states that only a rollout has. `left` is good."""
_ORDER = ("handled", *(state for state in ReceiptState if state != "handled"), LEFT, NOT_STARTED)
_BAD = {state for state in ReceiptState if not state.is_good}
_OPEN = {state for state in ReceiptState if not state.is_final}
_NOBODY = "No member is selected."


class Report:
    """What became of the event at each selected member.

    Attributes:
        receipts: by member, as in the HTTP API.
        error: what ended the rollout, other than bad states.
    """

    def __init__(
        self, context: Context, batches: list[list[str]], down: list[str], unconfirming: list[str]
    ) -> None:
        self.batches = batches
        self.receipts: dict[str, dict[str, Any]] = {
            name: {"State": NOT_STARTED} for batch in batches for name in batch
        }
        self.error = ""
        self._context = context
        self._doubtful = {"Down": down, "CannotConfirm": unconfirming}
        self._plan = {"Batches": batches, **self._doubtful}
        self._shows_progress = not context.json and sys.stderr.isatty()

    def bad(self) -> set[str]:
        """Return the members with a bad state."""
        return {name for name, one in self.receipts.items() if one["State"] in _BAD}

    def is_open(self, name: str) -> bool:
        """Whether a member's state is not final."""
        return self.receipts[name]["State"] in _OPEN

    def plan(self) -> None:
        """Print the batches of a dry run."""
        self._name_doubtful()
        if self._context.json:
            self._context.print_json(self._plan)
        for number, batch in enumerate(self.batches):
            self._print(f"{self._title(number)}  {', '.join(batch)}")
        self._print("Nothing was fired." if self.batches else _NOBODY)

    def begin(self, ident: str) -> None:
        """Print what is known before the first batch."""
        self._context.note(f"Rollout ID: {ident}")
        self._name_doubtful()

    def progress(self, number: int) -> None:
        """Show the states of a batch on a terminal."""
        if self._shows_progress:
            show_progress(f"{self._title(number)}  {self._counts(self.batches[number])}")

    def end_batch(self, number: int) -> None:
        """Print the line of a batch."""
        groups = groupby(self.batches[number], lambda name: _outcome(self.receipts[name]))
        outcomes = "; ".join(f"{', '.join(names)} {outcome}" for outcome, names in groups)
        self._print(f"{self._title(number)}  {outcomes}")

    def end(self, ident: str, resuming: str) -> bool:
        """Print the result, and the command that goes on. Return whether the rollout is complete."""
        states = {one["State"] for one in self.receipts.values()}
        is_stopped = bool(self.error) or NOT_STARTED in states
        reason = self.error or reason_for(states - {LEFT}, handled=True)
        can_resume = is_stopped or bool(states & {*_OPEN, ReceiptState.DOWN})
        if self._context.json:
            result = {
                "ID": ident,
                "Complete": not reason,
                "Reason": reason,
                "Members": self.receipts,
            }
            self._context.print_json(
                result | self._plan | {"Resume": resuming if can_resume else None}
            )
        verb = "Stopped" if is_stopped else "Incomplete" if reason else "Done"
        self._print(f"{verb}: {self._counts(self.receipts)}." if states else _NOBODY)
        if self.error:
            write_error(self.error, as_json=self._context.json)
        elif states and reason in NO_EVIDENCE:
            self._print(f"{reason.capitalize()}.")
        if can_resume:
            self._print(f"{'To go on' if is_stopped else 'To ask again'}: {resuming}")
        return not reason

    def _name_doubtful(self) -> None:
        for key, text in (
            ("Down", "Down, which counts as a failure"),
            ("CannotConfirm", "Cannot confirm a handler's run, so no batch waits for it"),
        ):
            if names := self._doubtful[key]:
                self._context.note(f"{text}: {', '.join(names)}")

    def _title(self, number: int) -> str:
        return f"batch {number + 1} of {len(self.batches)}"

    def _counts(self, names: Iterable[str]) -> str:
        counts = Counter(self.receipts[name]["State"] for name in names)
        return ", ".join(f"{counts[state]} {state}" for state in _ORDER if counts[state])

    def _print(self, line: str) -> None:
        if self._shows_progress:
            show_progress("")
        if not self._context.json:
            self._context.print(printable(line))
            sys.stdout.flush()


def _outcome(receipt: Mapping[str, Any]) -> str:
    last_line = receipt.get("Stderr", "").rpartition("\n")[2].expandtabs()
    return f"{receipt['State']}{ending_of(receipt)}{last_line and f': {last_line}'}"
