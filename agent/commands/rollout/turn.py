"""Judges one member's turn in a rollout from what the agent sees of it.

    silent, pending, running --> failed, missed, superseded, no handler    bad, and final
               |           `---> filtered, received, unsupported           good, and final
               v
           unhealthy <--> handled                                          good while it lasts

A member that is not alive is `left` or `down` instead, unless its state is final. That state is
open, because a deployment may restart its machine. Only a member that was absent before its event
is not waited for. At the batch's deadline, every open state is a failure.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from agent.durations import format_duration
from gossip.events import MemberStatus
from gossip.wire.receipt import ReceiptState

if TYPE_CHECKING:
    from agent.commands.rollout.options import Options
    from agent.commands.rollout.remote import Sighting

__all__ = ["AWAY", "BAD", "LASTING", "NOT_STARTED", "NO_HANDLER", "UNHEALTHY", "Turn"]

NO_HANDLER, UNHEALTHY, AWAY, NOT_STARTED = "no handler", "unhealthy", "away", "not started"
"""The states that only a rollout has."""
LASTING = {ReceiptState.FAILED, ReceiptState.MISSED, NO_HANDLER}
"""The failures that no wait can mend."""
BAD = {*(state for state in ReceiptState if not state.is_good), NO_HANDLER, UNHEALTHY}
_OUTCOMES = {state for state in ReceiptState if state.is_final} - {ReceiptState.DOWN}


class Turn:
    """One member, from the moment at which it is sent its event.

    Args:
        options: of the rollout.
        was_absent: it was down, or did not answer, before that.
        is_earlier: an earlier command sent the event.

    Attributes:
        receipt: its state, as in the HTTP API, perhaps with a ``Problem``.
        is_open: the batch waits for it.
        is_earlier: its state was final before this command, so that a failure is no news.
    """

    def __init__(self, options: Options, *, was_absent: bool, is_earlier: bool) -> None:
        self.receipt: dict[str, Any] = {"State": ReceiptState.SILENT}
        self.is_open = True
        self.is_earlier = is_earlier
        self._options = options
        self._was_absent = was_absent
        self._outcome: dict[str, Any] | None = None
        self._well_since: float | None = None

    def see(self, sighting: Sighting, now: float) -> None:
        """Update the state."""
        # The first outcome counts, because a member of an earlier release forgets it at a restart.
        if not self._outcome and sighting.receipt and sighting.receipt["State"] in _OUTCOMES:
            self._outcome = sighting.receipt
        if sighting.status != MemberStatus.ALIVE or sighting.unhealthy or not self._outcome:
            self._well_since = None
        elif self._well_since is None:
            self._well_since = now
        self.receipt, self.is_open = self._judge(sighting, now)
        if self.is_open and self.receipt["State"] != ReceiptState.SILENT:
            self.is_earlier = False

    def _judge(self, sighting: Sighting, now: float) -> tuple[dict[str, Any], bool]:
        outcome = self._outcome
        if outcome and not self._must_stay_well(outcome["State"]):
            is_chosen_in_vain = (
                outcome["State"] == ReceiptState.RECEIVED and self._options.selectors
            )
            return ({"State": NO_HANDLER} if is_chosen_in_vain else outcome), False
        if absence := self._absence(sighting):
            receipt = {"State": absence}
            if outcome and outcome["State"] == ReceiptState.HANDLED:
                receipt["Problem"] = "its handler succeeded, but it has not come back"
            return receipt, not (absence == ReceiptState.DOWN and self._was_absent)
        if outcome is None:
            unknown = ReceiptState.SILENT if sighting.is_silent else ReceiptState.PENDING
            return sighting.receipt or {"State": unknown}, True
        if problem := self._health_problem(sighting, now):
            return {"State": UNHEALTHY, "Problem": problem}, True
        return outcome, False

    def _must_stay_well(self, state: str) -> bool:
        if state == ReceiptState.UNSUPPORTED:
            return bool(self._options.healthy)
        return state == ReceiptState.HANDLED

    def _absence(self, sighting: Sighting) -> str:
        if sighting.status == MemberStatus.FAILED:
            return ReceiptState.DOWN
        if sighting.status != MemberStatus.ALIVE:
            return ReceiptState.LEFT
        # One that gave no report before its turn either may only have its TCP port blocked.
        if sighting.is_silent and self._outcome and not self._was_absent:
            return ReceiptState.SILENT
        return ""

    def _health_problem(self, sighting: Sighting, now: float) -> str:
        needed = self._options.healthy
        if not needed:
            return ""
        if self._well_since is None:
            return sighting.unhealthy
        # Only the member knows of a break between two looks.
        seconds = min(now - self._well_since, sighting.healthy_for)
        if seconds >= needed:
            return ""
        problem = f"healthy for only {int(seconds)}s of {format_duration(needed)}"
        was_interrupted = sighting.recovered and sighting.healthy_for < needed
        return f"{problem}, after {sighting.recovered} was critical" if was_interrupted else problem
