"""Decides whether an event's receipts are complete. Library, API, page and command all use this.

Good states alone prove nothing: all members may be `filtered`. At least one member must confirm
what the sender asked for.
"""

lazy from collections.abc import Collection, Iterable, Mapping

from gossip.wire.receipt import ReceiptState
lazy from gossip.wire.receipt import Receipt

__all__ = [
    "BAD_STATE",
    "FAILURES_UNKNOWN",
    "NO_EVIDENCE",
    "SUPERSEDED",
    "reason_at",
    "reason_for",
    "reason_over",
]

BAD_STATE = "the event failed or is unconfirmed at some members"
FAILURES_UNKNOWN = "the members that failed before the join are not known yet"
SUPERSEDED = "the event was superseded"
NO_HANDLER = "no member has a handler for this event"
NO_CONFIRMATION = "no matching member can confirm the event"
NO_MATCH = "no member matches the filters"
NO_EVIDENCE = (NO_HANDLER, NO_CONFIRMATION, NO_MATCH)
"""The reasons that a confirmation in another pool removes. Agents compare these texts."""

_GOOD = frozenset(state.value for state in ReceiptState if state.is_good)


def reason_for(states: Iterable[str], *, handled: bool) -> str:
    """Return why receipts with these states are incomplete, or an empty string if they are complete.

    `handled` says whether the sender asked for the outcome of handlers.
    """
    seen = set(states)
    if not seen <= _GOOD:
        return BAD_STATE
    if ReceiptState.HANDLED in seen:
        return ""
    if ReceiptState.SUPERSEDED in seen:
        return SUPERSEDED
    if ReceiptState.RECEIVED in seen:
        return NO_HANDLER if handled else ""
    return NO_CONFIRMATION if ReceiptState.UNSUPPORTED in seen else NO_MATCH


def reason_at(members: Mapping[str, Receipt], origin: str, *, handled: bool) -> str:
    """Like `reason_for`, for an event that `origin` fired. It names the event that superseded it.

    If the other members skipped the event, the origin's own run confirms nothing: a member whose
    clock is behind runs its event before it hears of the one that wins.
    """
    states = {name: receipt.state for name, receipt in members.items()}
    if states.get(origin) is ReceiptState.HANDLED and ReceiptState.SUPERSEDED in states.values():
        del states[origin]
    reason = reason_for(states.values(), handled=handled)
    winner = next((receipt.newer for receipt in members.values() if receipt.newer), "")
    return f"{reason} by {winner}" if reason == SUPERSEDED and winner else reason


def reason_over(reasons: Collection[str]) -> str:
    """Combine the reasons of several pools, as if their members were in one."""
    for reason in reasons:
        if reason and reason not in NO_EVIDENCE:
            return reason
    return min(reasons, key=("", *NO_EVIDENCE).index, default=NO_MATCH)
