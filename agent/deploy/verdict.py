"""Judges one member of a deployment. The rollout, ``gossip receipts`` and the web UI all use this.

A member is right if it has handled the event that it should have, and is still there and healthy as
far as that is demanded. The callers differ only in what they demand: see
`agent.commands.rollout.turn` and `agent.deploy.deployments`. This file does no I/O.
"""

from typing import Any, NamedTuple

from agent.durations import format_duration
from gossip.events import MemberStatus
from gossip.wire.receipt import ReceiptState

__all__ = [
    "IS_AWAY",
    "MISSING",
    "NEVER_RAN",
    "NO_HANDLER",
    "OUTCOMES",
    "UNHEALTHY",
    "VANISHED",
    "DesiredState",
    "ObservedState",
    "Verdict",
    "judge",
]

# The states besides those of a receipt
NEVER_RAN = "none"
NO_HANDLER = "no handler"
UNHEALTHY = "unhealthy"
IS_AWAY = "away"
MISSING = "missing"

VANISHED = "was removed while the handler ran, and no service has registered a check since"
"""Follows the name of a check in a member's problem."""
OUTCOMES = {state for state in ReceiptState if state.is_final} - {ReceiptState.DOWN}
"""The states that say what became of an event."""
_GOOD = {*(state for state in ReceiptState if state.is_good), NEVER_RAN}
_JSON_KEYS = (
    "Status", "Receipt", "Silent", "HealthyFor", "Unhealthy", "Recovered", "Unchecked", "Doubt",
    "Maintenance", "Overdue", "AwaitedTTL", "AwaitedWarns", "Silence", "Relapse", "BlindSpot",
    "Stale",
)  # fmt: skip


class ObservedState(NamedTuple):
    """What an agent sees of one member.

    Attributes:
        receipt: as in the HTTP API. None if nothing shows that the member was sent an event.
        is_silent: it was asked for its report, and gave none.
        healthy_for: the seconds without a critical check since its handler ended.
        unhealthy: why it is not known to be healthy now, or an empty string.
        recovered: names the check that was critical last, if there was one.
        unchecked: names a check that has no good result from the end of the demanded period.
        doubt: why its health may rest on older results, or an empty string.
        is_overdue: it has left, and is not back at the time that it announced.
        awaited_ttl: the TTL of `unchecked`, if that is good and only waits for an update, or 0.
        awaited_warns: that check's status is ``warning`` rather than ``passing``.
        silence: what was observed when it gave no report, or an empty string.
        relapse: names a check that is critical outside maintenance, or was so within the
            demanded period. This is all that counts against a member after its batch.
        blind_spot: what the health gate cannot see at this member, or an empty string.
        stale: names a check that was asked to run again, and has no new result yet.
    """

    status: int
    receipt: dict[str, Any] | None
    is_silent: bool = False
    healthy_for: float = 0.0
    unhealthy: str = ""
    recovered: str = ""
    unchecked: str = ""
    doubt: str = ""
    in_maintenance: bool = False
    is_overdue: bool = False
    awaited_ttl: float = 0.0
    awaited_warns: bool = False
    silence: str = ""
    relapse: str = ""
    blind_spot: str = ""
    stale: str = ""

    def to_json(self) -> dict[str, Any]:
        """Return the JSON data for a rollout's command."""
        return dict(zip(_JSON_KEYS, self, strict=True))

    @classmethod
    def of_json(cls, data: dict[str, Any]) -> ObservedState:
        """Undo `to_json`. If a key is missing, the member is not known to be healthy."""
        pairs = zip(cls._fields, _JSON_KEYS, strict=True)
        observed = cls(**{field: data[key] for field, key in pairs if key in data})
        if all(key in data for key in _JSON_KEYS):
            return observed
        return observed._replace(unhealthy="the agent's answer lacks a field about its health")


class DesiredState(NamedTuple):
    """What is expected of a member.

    Attributes:
        needs_handler: a selector has chosen it, so it is a mistake if nothing runs there.
        must_return: the event may be what stopped it, so having left is no excuse.
        healthy: the seconds for which it must be healthy after its run, or 0.
        mismatch: why its receipt is not for the event that it should have, or an empty string.
    """

    needs_handler: bool = False
    must_return: bool = False
    healthy: float = 0.0
    mismatch: str = ""


class Verdict(NamedTuple):
    """A member's state, whether that allows status 0, and what the state alone does not say."""

    state: str
    is_right: bool
    problem: str = ""


def judge(observed: ObservedState, desired: DesiredState) -> Verdict:
    """Return the verdict on a member."""
    state = observed.receipt["State"] if observed.receipt else ReceiptState.PENDING
    if state == ReceiptState.RECEIVED and desired.needs_handler:
        return Verdict(NO_HANDLER, is_right=False, problem=desired.mismatch)
    # A success holds only while the member stays well. Any other outcome is final.
    is_success = state == ReceiptState.HANDLED
    must_stay_well = is_success or (state == ReceiptState.UNSUPPORTED and desired.healthy)
    if state in OUTCOMES and not must_stay_well:
        return Verdict(state, state in _GOOD)
    if absence := _absence(observed, desired):
        problem = "its handler succeeded, but it has not come back" if is_success else ""
        if absence == ReceiptState.SILENT and observed.silence:
            problem = observed.silence
            if is_success:
                problem = f"its handler succeeded, but it gives no report: {problem}"
        return Verdict(absence, absence == IS_AWAY, problem)
    if must_stay_well and (problem := _health_problem(observed, desired.healthy)):
        return Verdict(UNHEALTHY, is_right=False, problem=problem)
    if state == ReceiptState.SILENT and observed.silence:
        return Verdict(state, is_right=False, problem=observed.silence)
    return Verdict(state, state in _GOOD and not desired.mismatch, desired.mismatch)


def _absence(observed: ObservedState, desired: DesiredState) -> str:
    if observed.status == MemberStatus.ALIVE:
        return ReceiptState.SILENT if observed.is_silent else ""
    if observed.status == MemberStatus.FAILED:
        return ReceiptState.DOWN
    if desired.must_return:
        return ReceiptState.LEFT
    return MISSING if observed.is_overdue else IS_AWAY


def _health_problem(observed: ObservedState, needed: float) -> str:
    if not needed:
        return ""
    if observed.unhealthy:
        return observed.unhealthy
    if observed.healthy_for < needed:
        problem = f"healthy for only {int(observed.healthy_for)}s of {format_duration(needed)}"
        if observed.recovered:
            problem += f", after {observed.recovered} was critical"
        return problem
    period = format_duration(needed)
    if observed.unchecked and observed.awaited_ttl:
        status = "has only a warning" if observed.awaited_warns else "is passing"
        return (
            f"{observed.unchecked} {status}, but has had no update since the end of the {period}; "
            f"allow its TTL of {format_duration(observed.awaited_ttl)}"
        )
    if observed.unchecked:
        return f"{observed.unchecked} has no good result from the end of the {period}"
    return ""
