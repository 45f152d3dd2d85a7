"""Follows one member's turn in a rollout, and says how long to wait for a good verdict.

    silent, pending, running --> failed, missed, superseded, no handler    bad, and final
               |           `---> filtered, received, unsupported           good, and final
               v
           unhealthy <--> handled                                          good while it lasts

A member that is not alive is `left` or `down` instead, unless its state is final. That state is
open, because a deployment may restart its machine. Only a member that was absent before its event
is not waited for. At the batch's deadline, every open state is a failure. With ``-healthy``, a
member can become `unhealthy`, `silent` or `down` after its batch; see
`agent.commands.rollout.recheck`.
"""

from typing import Any

from agent.deploy.verdict import MISSING, NO_HANDLER, OUTCOMES, UNHEALTHY, DesiredState, judge
from gossip.delivery.early_leavers import AWAY
from gossip.events import MemberStatus
from gossip.wire.receipt import ReceiptState
lazy from agent.deploy.verdict import ObservedState
lazy from gossip.wire.report import RolloutOptions

__all__ = ["BAD", "LASTING", "NOT_STARTED", "Turn", "answers"]

NOT_STARTED = "not started"
LASTING = {ReceiptState.FAILED, ReceiptState.MISSED, NO_HANDLER}
"""The failures that no wait can mend."""
BAD = {*(state for state in ReceiptState if not state.is_good), NO_HANDLER, UNHEALTHY, MISSING}
_UNHEARD = {ReceiptState.SILENT, ReceiptState.DOWN}


class Turn:
    """One member, from the moment at which its batch reaches it.

    Args:
        options: of the rollout.
        was_absent: it was down, or did not answer, before that.

    Attributes:
        receipt: its state, as in the HTTP API, perhaps with a ``Problem``.
        is_open: the batch waits for it.
        awaits_check: it lacks nothing but a check's result from the end of ``-healthy``.
        awaited_ttl: that check's TTL, if it is good and only waits for an update, or 0.
    """

    def __init__(self, options: RolloutOptions, *, was_absent: bool) -> None:
        self.receipt: dict[str, Any] = {"State": ReceiptState.SILENT}
        self.is_open = True
        self.awaits_check = False
        self.awaited_ttl = 0.0
        self._desired = DesiredState(
            any(options.selector), must_return=True, healthy=options.healthy
        )
        self._was_absent = was_absent
        self._has_begun = False
        self._is_back_at_gate = False
        self._outcome: dict[str, Any] | None = None
        self._well_since: float | None = None

    @property
    def was_dead(self) -> bool:
        """Whether it has been down since before its event, which says nothing about the version."""
        is_untouched = self._was_absent and not (self._has_begun or self._outcome)
        return is_untouched and self.receipt["State"] == ReceiptState.DOWN

    def see(self, observed: ObservedState, now: float) -> None:
        """Update the state."""
        # The first outcome counts, because a member may forget it at a restart.
        if not self._outcome and observed.receipt and observed.receipt["State"] in OUTCOMES:
            self._outcome = observed.receipt
        if observed.status != MemberStatus.ALIVE or observed.unhealthy or not self._outcome:
            self._well_since = None
        elif self._well_since is None:
            self._well_since = now
        if observed.receipt and observed.receipt["State"] == ReceiptState.RUNNING:
            self._has_begun = True
        observed = self._with_memory(observed, now)
        state, _, problem = judge(observed, self._desired)
        self.receipt = {"State": state}
        if problem:
            self.receipt["Problem"] = problem
        elif observed.receipt and observed.receipt["State"] == state:
            self.receipt = observed.receipt
        self.is_open = not (state in OUTCOMES or state == NO_HANDLER or self.was_dead)
        self.awaits_check = state == UNHEALTHY and observed.healthy_for >= self._desired.healthy
        self.awaited_ttl = observed.awaited_ttl if self.awaits_check else 0.0

    def see_again(self, observed: ObservedState, now: float) -> None:
        """Update the state of a member that has passed the gate.

        One that is silent or has failed may have died of the version, so it must pass the gate
        again. A leave is deliberate, and only ends that wait. It does not excuse a critical check.
        """
        if self._outcome is None:
            return
        if observed.status not in {MemberStatus.ALIVE, MemberStatus.FAILED}:
            if observed.status in AWAY and self.receipt["State"] in _UNHEARD:
                self.is_open = self._is_back_at_gate = False
                self.receipt = self._outcome
            return
        if not answers(observed) and self.receipt["State"] == UNHEALTHY:
            return  # its own last word stands
        if not answers(observed) or (self._is_back_at_gate and not observed.in_maintenance):
            self.see(observed, now)
            self._is_back_at_gate = self.is_open
            return
        self._is_back_at_gate = False
        self.is_open = bool(observed.relapse)
        self.receipt = self._outcome
        if observed.relapse:
            self.receipt = {"State": UNHEALTHY, "Problem": observed.relapse}

    def _with_memory(self, observed: ObservedState, now: float) -> ObservedState:
        """Return `observed`, corrected by what earlier polls of this member have shown.

        * The first outcome of the handler replaces the present receipt, since a member may forget it
          at a restart. So a machine that has lost its disk since still counts.
        * `healthy_for` is at most the time for which this command has seen the member alive and healthy.
        * Silence is ignored if the member has an outcome and was absent before its turn too, or if it
          has a receipt but no outcome yet.
        * `recovered` is cleared once the member reports a whole ``-healthy`` period without a failure.
        """
        # Only the member knows of a break between two looks, and only we that it was unreachable.
        well_for = 0.0 if self._well_since is None else now - self._well_since
        # One that gave no report before its turn either may only have its TCP port blocked.
        may_be_silent = self._was_absent if self._outcome else bool(observed.receipt)
        return observed._replace(
            receipt=self._outcome or observed.receipt,
            is_silent=observed.is_silent and not may_be_silent,
            healthy_for=min(well_for, observed.healthy_for),
            recovered=observed.recovered if observed.healthy_for < self._desired.healthy else "",
        )


def answers(observed: ObservedState) -> bool:
    """Whether a member is alive, and gave its report if it was asked."""
    return observed.status == MemberStatus.ALIVE and not observed.is_silent
