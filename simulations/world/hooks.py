"""Replace or watch an attribute of the core, under a name that mypy checks.

    call_before(named(node.ring).offer, storing)        on one object, for good
    with replaced(named(Reminders).add, do_nothing):    on a class, within a block

A bound method could not stand for its attribute. A planted bug gives it another ``__name__``, and
the flight recorder replaces it with a function that has no owner.

The globals of a module remain strings, because mypy lets a module that is passed around have any
attribute. `tests/project/test_hooks.py` checks that those exist.
"""

from contextlib import contextmanager
from typing import NamedTuple, cast
lazy from collections.abc import Callable, Iterator
lazy from unittest.mock import patch

__all__ = ["assign", "call_before", "change_class", "named", "replaced", "unassign"]


class _Attribute(NamedTuple):
    owner: object
    name: str


class _Names:
    """Answers each access with the owner and the name, instead of the value."""

    def __init__(self, owner: object) -> None:
        self.owner = owner

    def __getattribute__(self, name: str) -> _Attribute:
        return _Attribute(object.__getattribute__(self, "owner"), name)


def named[T](owner: T) -> T:
    """Return a stand-in whose attributes are only fit to be passed to this module's functions.

    mypy takes it for `owner`, and so reports an attribute that `owner` lacks.
    """
    return cast("T", _Names(owner))


def _place_of(attribute: object) -> _Attribute:
    if not isinstance(attribute, _Attribute):
        raise TypeError(f"expected named(owner).attribute, but got {attribute!r}")
    return attribute


def assign(attribute: object, value: object) -> None:
    """Give a `named` attribute another value. On an instance, that shadows the class's method."""
    owner, name = _place_of(attribute)
    setattr(owner, name, value)


def unassign(method: object) -> None:
    """Let an instance use its class's `named` method again."""
    owner, name = _place_of(method)
    vars(owner).pop(name, None)


@contextmanager
def replaced(attribute: object, value: object) -> Iterator[None]:
    """Give a `named` attribute another value within the block."""
    owner, name = _place_of(attribute)
    with patch.object(owner, name, value):
        yield


def call_before(method: Callable[..., object], hook: Callable[..., object]) -> None:
    """Have one object call `hook` with the arguments of each call of a `named` method."""
    owner, name = _place_of(method)
    original = getattr(owner, name)

    def watched(*args: object, **options: object) -> object:
        hook(*args, **options)
        return original(*args, **options)

    setattr(owner, name, watched)


def change_class[T](part: object, subclass: type[T]) -> T:
    """Make an object an instance of a subclass, and return it with that type."""
    part.__class__ = subclass
    return cast("T", part)
