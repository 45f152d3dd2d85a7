"""Shrinks a failing story by leaving out its parts, for as long as it breaks the same rule."""

from dataclasses import MISSING, fields, replace
from itertools import islice

from tests.agent.local.between_writes.play import play
from tests.agent.local.between_writes.story import Part


def shrink(outcome):
    """Return the outcome of a story from which no single part can be left out."""
    rule = outcome.faults[0].rule
    while True:
        shorter = shrink_once(outcome, rule)
        if shorter is outcome:
            return outcome
        outcome = shorter


def shrink_once(outcome, rule):
    """Go through the variants once. After a success, continue at the same position."""
    position = 0
    while (story := next(islice(simpler(outcome.story), position, None), None)) is not None:
        tried = play(story)
        if tried.faults and tried.faults[0].rule == rule:
            outcome = tried
        else:
            position += 1
    return outcome


def simpler(value):
    """Yield the variants of a value that lack one item, or have one more default."""
    if isinstance(value, tuple):
        for at in range(len(value)):
            yield value[:at] + value[at + 1 :]
        for at, item in enumerate(value):
            for variant in simpler(item):
                yield (*value[:at], variant, *value[at + 1 :])
    elif isinstance(value, Part):
        for field in fields(value):
            current = getattr(value, field.name)
            if field.name != "id" and field.default not in (MISSING, current):
                yield replace(value, **{field.name: field.default})
            for variant in simpler(current):
                yield replace(value, **{field.name: variant})
