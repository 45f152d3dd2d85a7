"""Decides whether an event's receipts are complete. Library, API, page and command all use this.

Good states alone prove nothing: all members may be `filtered`. At least one member must confirm
what the sender asked for.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from gossip.wire.receipt import ReceiptState

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

__all__ = ["BAD_STATE", "NO_EVIDENCE", "reason_for", "reason_over"]

BAD_STATE = "the event failed or is unconfirmed at some members"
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
    if ReceiptState.HANDLED in seen or ReceiptState.SUPERSEDED in seen:
        return ""
    if ReceiptState.RECEIVED in seen:
        return NO_HANDLER if handled else ""
    return NO_CONFIRMATION if ReceiptState.UNSUPPORTED in seen else NO_MATCH


def reason_over(reasons: Collection[str]) -> str:
    """Combine the reasons of several pools, as if their members were in one."""
    for reason in reasons:
        if reason and reason not in NO_EVIDENCE:
            return reason
    return min(reasons, key=("", *NO_EVIDENCE).index, default=NO_MATCH)
