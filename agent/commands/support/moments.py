"""Shows the API's timestamps in the reader's time zone."""

lazy from collections.abc import Mapping
lazy from datetime import datetime, timedelta
lazy from typing import Any

__all__ = ["absence_notes", "length_of", "length_of_span", "local_moment", "spoken_moment"]


def local_moment(stamp: object) -> str:
    """Return an RFC 3339 timestamp as one word in local time, with the date unless that is today.

    A missing or malformed timestamp gives ``-``.
    """
    try:
        moment = datetime.fromisoformat(str(stamp)).astimezone()
    except ValueError, OverflowError, OSError:
        return "-"
    is_today = moment.date() == datetime.now().astimezone().date()
    return f"{moment:%H:%M:%S}" if is_today else f"{moment:%Y-%m-%dT%H:%M:%S}"


def spoken_moment(stamp: object) -> str:
    """Like `local_moment`, to the minute and for people: ``12:04`` or ``yesterday 17:30``."""
    day, _, time = local_moment(stamp).rpartition("T")
    if day == f"{datetime.now().astimezone() - timedelta(days=1):%Y-%m-%d}":
        day = "yesterday"
    return f"{day} {time[:5]}".strip()


def absence_notes(overview: Mapping[str, Any]) -> dict[str, str]:
    """Return a few words on each member that an overview expects back."""
    notes = {}
    for one in overview["Expected"]:
        words = "missing, was due" if one["Late"] else "expected back by"
        notes[one["Name"]] = f"{words} {spoken_moment(one['Due'])}"
    return notes


def length_of_span(span: Mapping[str, object]) -> str:
    """Like `length_of`, for one member's part in an incident."""
    return length_of(span) if span["EndSeen"] else f"at most {length_of(span)}"


def length_of(entry: Mapping[str, object]) -> str:
    """Return how long an entry of the history lasted, in two units at most; ``-`` if malformed."""
    if entry["End"] is None:
        return "ongoing"
    try:
        start, end = (
            datetime.fromisoformat(str(entry[key])).timestamp() for key in ("Start", "End")
        )
    except ValueError, OverflowError, OSError:
        return "-"
    minutes, seconds = divmod(round(end - start), 60)
    hours, minutes = divmod(minutes, 60)
    days, hours = divmod(hours, 24)
    if days:
        return f"{days} d {hours} h"
    if hours:
        return f"{hours} h {minutes} m"
    return f"{minutes} m {seconds} s" if minutes else f"{seconds} s"
