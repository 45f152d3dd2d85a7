"""Finds the stored values that have the right type, but would stop the start or fail a listing.

Only a faulty release writes them. Each check raises `ValueError`, which makes the file's reader count
the line as damaged. The limits of the wire are narrower, and would drop events that can be served.
"""

from datetime import UTC, datetime

from gossip.wire.codec import pack_large
lazy from gossip.wire.retained import RetainedEvent

__all__ = ["check_date", "check_encodable", "check_listable"]


def check_date(at: float) -> None:
    """Check that a Unix time has a date."""
    try:
        datetime.fromtimestamp(at, UTC)
    except (OverflowError, OSError) as error:
        raise ValueError(str(error)) from None


def check_encodable(value: object) -> None:
    """Check that the numbers fit 64 bits, and that the texts stand for bytes."""
    try:
        pack_large(value)
    except OverflowError as error:
        raise ValueError(str(error)) from None


def check_listable(event: RetainedEvent) -> None:
    """Check the date and the texts of an event. A tombstone is never listed."""
    if not event.forgotten:
        check_date(event.fired_at)
        check_encodable((event.name, event.id, event.selector, event.origin))
