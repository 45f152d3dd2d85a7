"""The checkers accept correct histories and reject each kind of violation."""

import random
from collections import Counter
from itertools import combinations, permutations

import pytest

from simulations.selftest.consistency.client import outcome_of
from simulations.selftest.consistency.history import Round
from simulations.selftest.consistency.locks import Acquisition, lock_problems
from simulations.selftest.consistency.register import Operation, is_linearizable

pytestmark = pytest.mark.slow


def explains(order):
    value = ""
    for op in order:
        if op.kind == "get":
            if op.value != value:
                return False
        elif op.kind == "put" or op.expected == value:
            if op.outcome == "false":
                return False
            value = op.value
        elif op.outcome == "ok":
            return False
    return all(b.outcome == "unknown" or a.start <= b.end for a, b in combinations(order, 2))


def random_history(rng):
    kinds = rng.choices(["get", "put", "cas"], k=rng.randint(2, 6))
    values = ["", *(str(n) for n, kind in enumerate(kinds) if kind != "get")]
    outcomes = {
        "get": ["ok"],
        "put": ["ok", "ok", "unknown", "refused"],
        "cas": ["ok", "false", "unknown"],
    }
    for n, kind in enumerate(kinds):
        start, outcome = rng.randrange(8), rng.choice(outcomes[kind])
        value = rng.choice(values) if kind == "get" else str(n)
        yield Operation(kind, start, start + rng.randrange(5), outcome, value, rng.choice(values))


def test_the_search_agrees_with_trying_every_order():
    rng, verdicts = random.Random(1), Counter()
    for _ in range(10_000):
        history = list(random_history(rng))
        expected = any(map(explains, permutations(op for op in history if op.outcome != "refused")))
        assert is_linearizable(history) == expected, history
        verdicts[expected] += 1
    assert min(verdicts[True], verdicts[False]) > 2000


def test_one_stale_read_is_found_at_the_end_of_a_long_history():
    history = [Operation("put", 0, 1, "unknown", f"lost{n}") for n in range(6)]
    for n in range(200):
        history += [Operation(kind, n, n + 2, "ok", str(n)) for kind in ("put", "get")]
    assert is_linearizable(history)
    assert not is_linearizable([*history, Operation("get", 300, 301, "ok", "190")])


@pytest.mark.parametrize(
    ("second", "final_index", "problem"),
    [
        (Acquisition("b", 5, 7, 8, lock_index=2), 2, ""),
        (Acquisition("b", 2, 3, 2, is_certain=False), 1, ""),
        (Acquisition("b", 2, 3, 2, is_certain=False), 2, ""),
        (Acquisition("b", 2, 3, 4), 2, "two holders"),
        (Acquisition("b", 5, 5.5, 8), 2, "inside a lock delay"),
        (Acquisition("b", 5, 7, 8, lock_index=1), 2, "repeated"),
        (Acquisition("b", 5, 7, 8, lock_index=3), 2, "not between 2 and 2"),
        (Acquisition("b", 5, 7, 8), 3, "LockIndex is 3"),
    ],
)
def test_lock_histories(second, final_index, problem):
    found = "".join(lock_problems([Acquisition("a", 0, 1, 5, lock_index=1), second], final_index))
    assert problem in found if problem else not found


def test_lost_writes_and_applied_refusals_are_reported():
    past = Round(1, inserts={"a": "ok", "b": "refused", "c": "unknown", "d": "unknown"})
    assert not list(past.problems({"a", "c"}, 0))
    assert list(past.problems({"b"}, 0)) == [
        "an acknowledged write was lost: a",
        "a refused write was applied: b",
    ]


def test_only_two_errors_promise_that_nothing_was_written():
    assert outcome_of("PUT", 429, b"") == outcome_of("PUT", 500, b"No cluster leader") == "refused"
    assert outcome_of("PUT", 500, b"No cluster leader: the write may or may not") == "unknown"
