"""The parts of a line that all kinds share."""

import dataclasses
import inspect
import re
from collections.abc import Mapping
from enum import Enum
from pathlib import PurePath

REQUIRES = " requires:"


def requires(owner, names):
    """Return the line with all that a caller must give. A later build may require less."""
    return " ".join([owner + REQUIRES, *sorted(names)])


def subject(line):
    """Return a line without its value."""
    return re.sub(rf"( = | at | is |{REQUIRES}).*", r"\1", line)


def shown(value):
    """Return a default as text that is the same in every process and version of Python."""
    if isinstance(value, Enum):
        return f"{type(value).__name__}.{value.name}"
    if isinstance(value, float) and value.is_integer():
        return repr(int(value))
    if isinstance(value, str | bytes | int | float | range | None):
        return repr(value)
    if isinstance(value, PurePath):
        return repr(str(value))
    if isinstance(value, tuple | list):
        return f"[{', '.join(map(shown, value))}]"
    if isinstance(value, set | frozenset):
        return f"[{', '.join(sorted(map(shown, value)))}]"
    if isinstance(value, Mapping):
        pairs = sorted(f"{shown(key)}: {shown(item)}" for key, item in value.items())
        return f"{{{', '.join(pairs)}}}"
    if inspect.isclass(value) or inspect.isroutine(value):
        return value.__name__
    raise TypeError(f"shown() has no stable text for the default {value!r}")


def defaults_of(cls):
    """Return the defaults of a dataclass by field, with those that a factory makes."""
    defaults = {}
    for field in dataclasses.fields(cls):
        if field.default is not dataclasses.MISSING:
            defaults[field.name] = field.default
        elif field.default_factory is not dataclasses.MISSING:
            defaults[field.name] = field.default_factory()
    return defaults
