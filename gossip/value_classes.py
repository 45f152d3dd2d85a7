"""Dataclasses that cost less to import.

`dataclass` compiles the source of each class's methods at every start, because no bytecode cache
holds them. That took a fifth of an agent's start. Printing and comparing need no code of
their own, so our internal classes share it. The library's public classes stay plain dataclasses.
"""

from __future__ import annotations

from dataclasses import dataclass, field, fields
from operator import attrgetter
from reprlib import recursive_repr
from typing import TYPE_CHECKING, Any, TypeVar, dataclass_transform

if TYPE_CHECKING:
    from collections.abc import Callable

__all__ = ["value_class"]

T = TypeVar("T")


@dataclass_transform(field_specifiers=(field,))
def value_class(
    *, slots: bool = False, frozen: bool = False, kw_only: bool = False
) -> Callable[[type[T]], type[T]]:
    """Like `dataclass`, for a class without its own ``__repr__``, ``__eq__`` or ``__hash__``."""
    make = dataclass(
        slots=slots, frozen=frozen, kw_only=kw_only, unsafe_hash=frozen, repr=False, eq=False
    )

    def decorate(declared: type[T]) -> Any:
        if own := vars(declared).keys() & {"__repr__", "__eq__", "__hash__"}:
            raise TypeError(f"{declared.__name__} defines {min(own)}, so use dataclass")
        made: Any = make(declared)
        compared = attrgetter(*(one.name for one in fields(made) if one.compare))

        def equals(self: T, other: object) -> Any:
            if type(other) is not type(self):
                return NotImplemented
            return compared(self) == compared(other)

        made.__repr__ = _describe
        made.__eq__ = equals
        if not frozen:
            made.__hash__ = None
        return made

    return decorate


@recursive_repr()
def _describe(self: Any) -> str:
    shown = (f"{one.name}={getattr(self, one.name)!r}" for one in fields(self) if one.repr)
    return f"{type(self).__qualname__}({', '.join(shown)})"
