"""Parts of the sentences in the overview and in a comparison of views."""

from gossip.stories import listing

__all__ = ["MAX_NAMES", "counted", "members_that", "roughly", "shorten", "some_names"]

MAX_NAMES = 3
"""Names listed in one sentence. The rest are counted."""


def counted(count: int, noun: str) -> str:
    """Return, for example, "1 seed" or "2 seeds"."""
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"


def members_that(count: int, singular: str, plural: str) -> str:
    """Return a number of members with the matching form of a verb."""
    return f"{counted(count, 'member')} {singular if count == 1 else plural}"


def some_names(names: list[str], limit: int = MAX_NAMES) -> str:
    """Return, for example, "a and b" or "a, b, c and 4 more"."""
    more = len(names) - limit
    return listing([*names[:limit], f"{more} more"] if more > 0 else names)


def shorten(text: str, limit: int) -> str:
    """Cut text visibly to `limit` characters."""
    return text if len(text) <= limit else f"{text[: limit - 1]}…"


def roughly(seconds: float) -> str:
    """Return a duration in its largest unit. The text changes at most once a minute."""
    for unit, length in (("day", 86400), ("hour", 3600), ("minute", 60)):
        if seconds >= length:
            return counted(int(seconds // length), unit)
    return "less than a minute"
