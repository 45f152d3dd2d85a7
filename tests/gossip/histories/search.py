"""Lists every history up to a depth, draws longer ones, and shrinks one that fails."""

import os
import pickle
import traceback
from collections import Counter
from itertools import combinations, groupby

import pytest

from tests.gossip.histories.pool import Pool, play
from tests.gossip.histories.truth import FOUNDERS, NEWCOMER, Truth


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
    return steps if NEWCOMER in truth.knows else [*steps, f"new {NEWCOMER}", "late"]


def _missed_by(name, truth):
    """Yield the members that an operator could remove at `name`, if it is the first of its side."""
    side = truth.side(name)
    for target in truth.knows if name == min(side) else ():
        known = truth.about(target, "start", "up", "end", known_to=name)
        if target not in side and known and max(known).kind != "end":
            yield target


def histories(depth, without=(), start=()):
    """Yield `start` and all that continue it, up to `depth` steps and without some verbs.

    None adds a late network, whose two newcomers would multiply the histories; see `with_late_network`.
    """
    yield start
    for step in next_steps(start) if len(start) < depth else ():
        longer = (*start, step)
        if step.split()[0] not in {"late", *without} and _names_founders_in_order(longer):
            yield from histories(depth, without, longer)


def with_late_network(depth):
    """Yield the histories of up to `depth` steps of which one is a late network."""
    for before in histories(depth - 1):
        if "late" in next_steps(before):
            yield from histories(depth, start=(*before, "late"))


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


def outcomes(pool, many, done=0):
    """Return the outcome of each history, of which `pool` has played the first `done` steps.

    A forked copy of the pool takes each next step, so a shared beginning is played only once.
    """
    found = {}
    longer = sorted(history for history in many if len(history) > done)
    for _, branch in groupby(longer, key=lambda history: history[done]):
        found |= _in_a_fork(_follow, pool, list(branch), done)
    for history in many:
        if len(history) == done:
            found[history] = pool.finish([])
    return found


def _follow(pool, branch, done):
    try:
        if len(branch) == 1:
            return {branch[0]: pool.finish(branch[0][done:])}
        pool.do(*branch[0][done].split())
        return outcomes(pool, branch, done + 1)
    except Exception:  # noqa: BLE001 - it fails the search
        return {branch[0]: ([traceback.format_exc()], set())}


def _in_a_fork(function, *arguments):
    reading, writing = os.pipe()
    if not (child := os.fork()):
        try:
            with os.fdopen(writing, "wb") as pipe:
                pickle.dump(function(*arguments), pipe)
        finally:
            os._exit(0)
    os.close(writing)
    with os.fdopen(reading, "rb") as pipe:
        result = pickle.load(pipe)  # noqa: S301 - our child wrote it
    os.waitpid(child, 0)
    return result


def check(many, setting):
    """Fail if a history is wrong. Return how many there were, and how many had each excuse."""
    counts = Counter()
    for history, (violations, excuses) in outcomes(Pool(setting), set(many)).items():
        if violations:
            print(_report(history, violations, setting))  # first, because shrinking may raise
            pytest.fail(_report(*shortest_failure(history, setting), setting), pytrace=False)
        if excuses:
            print(f"excused {sorted(excuse.name for excuse in excuses)}: {', '.join(history)}")
        counts.update(["played", *map(excused, excuses)])
    return counts


def excused(excuse):
    """Return the name under which `check` counts an excuse."""
    return f"excused: {excuse.value}"


def _report(history, violations, setting):
    program = f"from {play.__module__} import *; print(play({list(history)}, {setting}))"
    return "\n".join([", ".join(history), *violations, f'Repeat it: python -c "{program}"'])
