"""The pause between blocking queries, which prevents busy loops."""

__all__ = ["pause_after"]

POLL = 1.0
"""Seconds between polls of an endpoint that returns no index and so cannot block."""
NO_PROGRESS = 0.2
"""Seconds to pause when a query returns immediately with an unchanged index."""


def pause_after(index: int, asked_with: int, elapsed: float) -> float:
    """Return the seconds to wait before the next request.

    Args:
        index: the index of the response; 0 if it had none.
        asked_with: the index of the request.
        elapsed: the duration of the request in seconds.
    """
    if index == 0:
        return POLL
    return NO_PROGRESS if index == asked_with and elapsed < NO_PROGRESS else 0.0
