"""Shows the API's timestamps in the reader's time zone."""

from __future__ import annotations

__all__ = ["local_moment"]


def local_moment(stamp: object) -> str:
    """Return an RFC 3339 timestamp as one word in local time, with the date unless that is today.

    A missing or malformed timestamp gives ``-``.
    """
    from datetime import datetime  # noqa: PLC0415 - it slows the start of a command

    try:
        moment = datetime.fromisoformat(str(stamp)).astimezone()
    except (ValueError, OverflowError, OSError):
        return "-"
    is_today = moment.date() == datetime.now().astimezone().date()
    return f"{moment:%H:%M:%S}" if is_today else f"{moment:%Y-%m-%dT%H:%M:%S}"
