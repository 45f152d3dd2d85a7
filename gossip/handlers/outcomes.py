"""The receipts that a handler's run can have, and which of several is the worst."""

lazy from collections.abc import Iterable

from gossip.wire.receipt import Receipt, ReceiptState

__all__ = [
    "CANNOT_START",
    "EXCLUDED",
    "FAILED",
    "FILTERED",
    "FORGOTTEN",
    "HANDLED",
    "INTERRUPTED",
    "NEVER_STARTED",
    "NO_RUN",
    "ONLY_STDOUT",
    "RECEIVED",
    "RUNNING",
    "SUPERSEDED",
    "failure",
    "skipped_for_tags",
    "worst",
]

# These texts begin `Run.stderr`, where the next start reads them. They are a stored format.
INTERRUPTED = "interrupted by a stop, restart or reload"
CANNOT_START = "the handler cannot start"
NEVER_STARTED = "never started"
EXCLUDED = "the handler's edited filter excludes it"
NO_RUN = (CANNOT_START, NEVER_STARTED, EXCLUDED)

ONLY_STDOUT = "[gossip] the handler wrote only to standard output; redirect it with >&2 to see it"
"""Stands in for an empty standard error. Its prefix tells it from a handler's own words."""

RECEIVED, HANDLED = Receipt(ReceiptState.RECEIVED), Receipt(ReceiptState.HANDLED)
RUNNING, FAILED = Receipt(ReceiptState.RUNNING), Receipt(ReceiptState.FAILED)
SUPERSEDED, FILTERED = Receipt(ReceiptState.SUPERSEDED), Receipt(ReceiptState.FILTERED)
FORGOTTEN = Receipt(ReceiptState.FAILED, stderr="the outcome is unknown")
_WORSE = [one.state for one in (RECEIVED, FILTERED, HANDLED, SUPERSEDED, RUNNING, FAILED)]


def failure(reason: str) -> Receipt:
    """Return the receipt for a run that failed without an exit status."""
    return Receipt(ReceiptState.FAILED, stderr=reason)


def skipped_for_tags(*, has_them_now: bool) -> Receipt:
    """Return the receipt for an event that asked for other tags than this member had.

    If it has them now, a sender that asks again selects it, and must not take the skip for a success.
    """
    return failure("it skipped the event while it had other tags") if has_them_now else FILTERED


def worst(receipts: Iterable[Receipt]) -> Receipt:
    """Return the receipt for several handlers or runs. Without any, the event was only received.

    Among those of the worst state, it is the one that explains most.
    """
    return max(receipts, key=_rank, default=RECEIVED)


def _rank(one: Receipt) -> tuple[int, bool, bool, bool]:
    has_reason = one.stderr not in {"", ONLY_STDOUT}
    return _WORSE.index(one.state), has_reason, one.exit is not None, bool(one.stderr)
