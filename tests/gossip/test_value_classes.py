"""A value class behaves like a dataclass."""

from dataclasses import FrozenInstanceError, dataclass, field, replace
from unittest import mock

import pytest

from gossip.value_classes import value_class

both = pytest.mark.parametrize("decorator", [dataclass, value_class])


@both
def test_a_frozen_value_follows_the_options_of_its_fields(decorator):
    @decorator(slots=True, frozen=True)
    class Token:
        name: str
        secret: str = field(repr=False)
        uses: int = field(compare=False)

    class Other(Token):
        pass

    token = Token("a", "hidden", 1)

    assert repr(token) == f"{Token.__qualname__}(name='a', uses=1)"
    assert {token} == {replace(token, uses=2)}
    assert token != replace(token, secret="")
    assert token != Other("a", "hidden", 1)
    assert token == mock.ANY
    with pytest.raises(FrozenInstanceError):
        token.name = "b"


@both
def test_a_mutable_value_has_no_hash_and_may_contain_itself(decorator):
    @decorator()
    class Box:
        item: object

    box = Box(None)
    box.item = box

    assert repr(box).endswith("Box(item=...)")
    with pytest.raises(TypeError, match="unhashable"):
        hash(box)


def test_a_method_of_the_class_is_never_replaced():
    with pytest.raises(TypeError, match="Key defines __repr__"):
        value_class()(type("Key", (), {"__repr__": lambda _: "hidden"}))
