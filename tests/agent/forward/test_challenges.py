"""A sealed request is accepted once, and only for a limited time."""

import itertools

import pytest

from agent.forward import challenges
from agent.forward.challenges import LIFE, Challenges
from gossip.errors import WireError
from tests.support import internals


def counting() -> Challenges:
    numbers = itertools.count(1)
    return Challenges(lambda: f"challenge {next(numbers)}")


def test_an_unknown_challenge_is_rejected() -> None:
    found = counting()
    for challenge in ("", "challenge 2", "x"):
        assert not found.use(challenge, b"a", 0.0)
    assert found.use(found.current(0.0), b"a", 0.0)


def test_a_request_is_accepted_once() -> None:
    found = counting()
    first = found.current(0.0)
    assert found.use(first, b"a", 0.0)
    assert found.use(first, b"b", 0.0)
    for now in (0.0, LIFE - 1, LIFE + 1, 2 * LIFE - 1):
        with pytest.raises(WireError, match="is a replay"):
            found.use(first, b"a", now)


def test_the_previous_challenge_is_accepted_but_older_ones_are_not() -> None:
    found = counting()
    first = found.current(0.0)
    second = found.current(LIFE)
    assert first != second
    assert found.use(first, b"a", LIFE)
    found.current(2 * LIFE)
    assert found.use(second, b"b", 2 * LIFE)
    assert not found.use(first, b"c", 2 * LIFE)


def test_a_request_expires_after_two_lifetimes_even_on_an_idle_server() -> None:
    found = counting()
    first = found.current(0.0)
    assert not found.use(first, b"a", 2 * LIFE)
    assert not found.use(first, b"a", 1000 * LIFE)


def test_memory_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(challenges, "USES", 10)
    found = counting()
    obeyed = 0
    for number in range(1000):
        obeyed += found.use(found.current(0.0), number.to_bytes(16, "big"), 0.0)
        assert sum(len(seen) for seen in internals.seen_nonces(found).values()) <= 30
    assert obeyed == 1000
    stale = next(iter(internals.seen_nonces(found)))
    for number in range(1000, 2000):
        found.use(stale, number.to_bytes(16, "big"), 0.0)
    assert sum(len(seen) for seen in internals.seen_nonces(found).values()) <= 30
