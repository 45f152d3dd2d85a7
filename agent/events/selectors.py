"""Turns repeated ``-node``, ``-service`` and ``-tag`` into an event's filters, or selects by them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from gossip.patterns import Budget, PatternError, compile_pattern, searches

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

__all__ = ["FILTERS", "REFUSED_BY_OLDER", "Selector", "SelectorError", "one_filter"]

FILTERS = ("node", "service", "tag")
REFUSED_BY_OLDER = "(member-tag needs gossip-agent 0.4.0"
"""An invalid pattern. An agent that ignores ``?member-tag=`` would fire at all members, so requests
have this as their first ``?node=``: such an agent then refuses them, and a newer one skips it."""


class SelectorError(ValueError):
    """A value is malformed, or several cannot be combined."""


class Selector:
    """Tells whether a member matches all `tags`, each ``KEY=PATTERN``, and the pattern `node`.

    As in a query, a pattern may match any part of the value, and a missing tag is empty.

    Raises:
        SelectorError: a tag or a pattern is malformed.
    """

    def __init__(self, tags: Iterable[str], node: str = "") -> None:
        budget, pairs = Budget(), [tag.partition("=") for tag in dict.fromkeys(tags)]
        for key, equals, pattern in pairs:
            if not (key and equals):
                raise SelectorError(
                    f'Invalid member tag: "{key}{equals}{pattern}" is not KEY=PATTERN'
                )
        try:
            self._tags = [(key, compile_pattern(pattern, budget)) for key, _, pattern in pairs]
            self._node = compile_pattern(node, budget)
        except PatternError as error:
            raise SelectorError(f"Invalid member tag or node filter: {error}") from None

    def selects(self, name: str, tags: Mapping[str, str]) -> bool:
        """Whether the member with this name and these tags is selected."""
        has_tags = all(searches(pattern, tags.get(key, "")) for key, pattern in self._tags)
        return has_tags and searches(self._node, name)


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
