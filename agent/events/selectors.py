"""Turns repeated ``-node``, ``-service`` and ``-tag`` into the three filters that an event has."""

from __future__ import annotations

from typing import TYPE_CHECKING

from gossip.patterns import Budget, PatternError, compile_pattern

if TYPE_CHECKING:
    from collections.abc import Iterable

__all__ = ["FILTERS", "SelectorError", "one_filter"]

FILTERS = ("node", "service", "tag")


class SelectorError(ValueError):
    """Several values cannot be combined."""


def one_filter(kind: str, values: Iterable[str]) -> str:
    """Return a pattern that matches if any value does. Consul's agents understand it too.

    Raises:
        SelectorError: there are several tags, or one of several values is empty or invalid.
    """
    patterns = list(dict.fromkeys(values))
    if len(patterns) < 2:
        return "".join(patterns)
    if kind == "tag":  # elsewhere all tags must match, which one pattern cannot express
        raise SelectorError(
            "An event has one tag filter, so it cannot require several tags. "
            "To accept any of them, write a|b"
        )
    if "" in patterns:
        raise SelectorError(f"One of several {kind} filters is empty, and would match every {kind}")
    budget = Budget()
    try:
        for pattern in patterns:  # each alone, since "a)|(b" is valid within parentheses
            compile_pattern(pattern, budget)
    except PatternError as error:
        raise SelectorError(f"Invalid {kind} filter: {error}") from None
    return "|".join(f"(?:{pattern})" for pattern in patterns)
