"""Compiles filter expressions into predicates."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any as Item
from typing import TypeAlias

from agent.http.filters.fields import Kind, Leaf, ListOf, MapOf, Record
from agent.http.filters.syntax import All, Any, Expression, FilterError, Match, Not, Operator, parse
from agent.http.query import parse_truth
from gossip.patterns import PatternError, compile_pattern, searches

__all__ = ["Matches", "compile_filter"]

Matches: TypeAlias = Callable[[Item], bool]
"""A predicate on an item, given as a dict of its JSON fields. A missing key counts as empty."""

_NUMBERS = 1 << 63


def compile_filter(text: str, record: Record) -> Matches:
    """Compile an expression for items with the fields of `record`.

    Raises:
        FilterError: the syntax is invalid, or a field is unknown or does not support its operator.
    """
    try:
        return _expression(parse(text), record)
    except FilterError as error:
        raise FilterError(f"Failed to create boolean expression evaluator: {error}") from None


def _expression(expression: Expression, record: Record) -> Matches:
    match expression:
        case Match():
            return _follow(record, expression.selector, expression)
        case Not(term):
            matches = _expression(term, record)
            return lambda item: not matches(item)
        case All(terms):
            every = [_expression(term, record) for term in terms]
            return lambda item: all(matches(item) for matches in every)
        case Any(terms):
            some = [_expression(term, record) for term in terms]
            return lambda item: any(matches(item) for matches in some)


def _follow(kind: Kind, path: tuple[str, ...], wanted: Match) -> Matches:
    """Return a predicate on the field at `path` within a value of this kind."""
    if not path:
        return _compare(kind, wanted)
    name = path[0]
    match kind:
        case Record(fields) if name in fields:
            matches = _follow(fields[name], path[1:], wanted)
            return lambda item: matches(item.get(name) if item else None)
        case MapOf(value):
            matches = _follow(value, path[1:], wanted)
            # A missing key fails every comparison that is not negated.
            return lambda item: matches(item[name]) if item and name in item else wanted.negated
        case ListOf(Record() as record):
            matches = _follow(record, path, wanted)
            return lambda items: any(map(matches, items or ()))
    raise FilterError(f'Selector "{_name(wanted)}" is not valid')


def _compare(kind: Kind, wanted: Match) -> Matches:
    """Return a predicate on the selected value."""
    matches = _comparison(kind, wanted)
    if matches is None:
        operator = wanted.operator.value
        if wanted.negated:
            operator = f"Is Not {operator[3:]}" if operator.startswith("Is ") else f"Not {operator}"
        raise FilterError(f'Invalid match operator "{operator}" for selector "{_name(wanted)}"')
    return (lambda value: not matches(value)) if wanted.negated else matches


def _comparison(kind: Kind, wanted: Match) -> Matches | None:
    """Return the comparison without its negation, or None if this kind does not support it."""
    text = wanted.value
    match wanted.operator, kind:
        case Operator.IS_EMPTY, ListOf() | MapOf():
            return lambda value: not value
        case Operator.IN, ListOf(Leaf.TEXT) | MapOf():
            return lambda value: text in (value or ())
        case Operator.IN, Leaf.TEXT:
            return lambda value: text in (value or "")
        case Operator.EQUAL, Leaf.TEXT:
            return lambda value: (value or "") == text
        case Operator.EQUAL, Leaf.NUMBER | Leaf.TRUTH:
            known = _number(wanted) if kind is Leaf.NUMBER else _truth(wanted)
            return lambda value: (value or 0) == known
        case Operator.MATCHES, Leaf.TEXT:
            try:
                pattern = compile_pattern(text)
            except PatternError as error:
                raise FilterError(
                    f'Failed to compile regular expression "{text}": {error}'
                ) from None
            return lambda value: searches(pattern, value or "")
    return None


def _number(wanted: Match) -> int:
    try:
        number = int(wanted.value, 0)
    except ValueError:
        number = _NUMBERS
    if not -_NUMBERS <= number < _NUMBERS:
        raise _not_a("whole number", wanted)
    return number


def _truth(wanted: Match) -> bool:
    try:
        return parse_truth(wanted.value or "empty", empty=False)
    except ValueError:
        raise _not_a("truth value", wanted) from None


def _not_a(kind: str, wanted: Match) -> FilterError:
    return FilterError(
        f'Failed to coerce value "{wanted.value}" for selector "{_name(wanted)}": not a {kind}'
    )


def _name(wanted: Match) -> str:
    return ".".join(wanted.selector)
