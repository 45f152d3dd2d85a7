"""Compiles the generated methods of dataclasses at their first call, to shorten the start.

Before Python 3.13, `dataclasses` compiles up to six methods per class one by one. That takes a
quarter of the agent's start, and most classes are never compared, hashed or printed.
"""

from __future__ import annotations

import dataclasses
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, cast

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

__all__ = ["compiled_on_call"]

_DEFERRED = {"__repr__", "__eq__", "__hash__", "__setattr__", "__delattr__"}
"""Not ``__init__``: it is called often, and programs read its signature."""


@contextmanager
def compiled_on_call() -> Iterator[None]:
    """Defer the methods of dataclasses that are defined meanwhile. Without effect from 3.13 on."""
    names = vars(dataclasses)
    if (create := names.get("_create_fn")) is None:
        yield
        return

    def create_later(name: str, *source: object, **options: object) -> Callable[..., Any]:
        compile_now = partial(create, name, *source, **options)
        if name not in _DEFERRED:
            return cast("Callable[..., Any]", compile_now())
        compiled: Any = None

        def method(*args: object) -> Any:
            nonlocal compiled
            compiled = compiled or compile_now()
            return compiled(*args)

        method.__name__ = name
        return method

    names["_create_fn"] = create_later
    try:
        yield
    finally:
        names["_create_fn"] = create
