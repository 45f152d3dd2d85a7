"""Lists every history up to a depth, draws longer ones, and shrinks one that fails."""

from collections import Counter
from itertools import combinations

import pytest

from tests.gossip.histories.pool import play
from tests.gossip.histories.truth import FOUNDERS, Truth

NEWCOMER = "n"


def next_steps(history):
    """Return the steps that can follow. One member at a time is cut off or paused."""
    truth = Truth(is_slow=False)
    for step in history:
        truth.do(*step.split())
    steps = ["heal"] if truth.apart else []
    for name in truth.knows:
        if not truth.apart:
            steps.append(f"cut {name}")
        if name not in truth.running:
            steps += [f"return {name}", f"wipe {name}"]
        elif name != truth.paused:
            steps += [f"leave {name}", f"crash {name}", f"restart {name}"]
            steps += [] if truth.apart else [f"pause {name}"]
            for target in _missed_by(name, truth):
                steps += [f"force {name} {target}", f"prune {name} {target}"]
    return steps if NEWCOMER in truth.knows else [*steps, f"new {NEWCOMER}"]


def _missed_by(name, truth):
    """Yield the members that an operator could remove at `name`, if it is the first of its side."""
    side = truth.side(name)
    for target in truth.knows if name == min(side) else ():
        known = truth.about(target, "start", "up", "end", known_to=name)
        if target not in side and known and max(known).kind != "end":
            yield target


def histories(depth, without=(), start=()):
    """Yield `start` and all that continue it, up to `depth` steps and without some verbs."""
    yield start
    for step in next_steps(start) if len(start) < depth else ():
        longer = (*start, step)
        if step.split()[0] not in without and _names_founders_in_order(longer):
            yield from histories(depth, without, longer)


def _names_founders_in_order(history):
    """The founders are alike, so a history that only renames them adds nothing."""
    words = dict.fromkeys(" ".join(history).split())
    return FOUNDERS.startswith("".join(word for word in words if word in set(FOUNDERS)))


def random_walk(dice, length):
    history = ()
    while len(history) < length:
        steps = next_steps(history)
        verb = dice.choice(sorted({step.split()[0] for step in steps}))  # or rare verbs stay rare
        history += (dice.choice([step for step in steps if step.startswith(verb)]),)
    return history


def shortest_failure(history, setting):
    """Return the fewest steps of a failing history that still fail, and their violations."""
    for length in range(len(history) + 1):
        for part in combinations(history, length):
            is_possible = all(step in next_steps(part[:index]) for index, step in enumerate(part))
            if is_possible and (violations := play(part, setting)[0]):
                return part, violations
    raise AssertionError(f"{history} failed only once, with {setting}")


def check(many, setting):
    """Fail at the first wrong history. Return how many there were, and how many had each excuse."""
    counts = Counter()
    for history in many:
        try:
            violations, excuses = play(history, setting)
        except Exception as error:
            error.add_note(_how_to_repeat(history, setting))
            raise
        if violations:
            shortest, violations = shortest_failure(history, setting)
            lines = [", ".join(shortest), *violations, _how_to_repeat(shortest, setting)]
            pytest.fail("\n".join(lines), pytrace=False)
        counts.update(["histories", *(f"excused: {excuse.value}" for excuse in excuses)])
    return counts


def _how_to_repeat(history, setting):
    program = f"from {play.__module__} import *; print(play({list(history)}, {setting}))"
    return f'repeat it with: .venv/bin/python -c "{program}"'
