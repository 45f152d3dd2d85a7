"""Dataclasses behave as usual when their methods are compiled late."""

from __future__ import annotations

from dataclasses import FrozenInstanceError, dataclass

import pytest

from agent.process.dataclass_methods import compiled_on_call


@pytest.mark.parametrize("slots", [False, True])
def test_a_dataclass_compares_hashes_prints_and_stays_frozen(slots: bool) -> None:
    with compiled_on_call():

        @dataclass(frozen=True, slots=slots)
        class Point:
            x: int

    assert {Point(1), Point(1), Point(2)} == {Point(2), Point(1)}
    assert Point(1) != 1
    assert repr(Point(1)).endswith(".Point(x=1)")
    with pytest.raises(FrozenInstanceError):
        Point(1).x = 2
    with pytest.raises(FrozenInstanceError):
        del Point(1).x
