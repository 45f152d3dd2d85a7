"""The records and enums that a class returns, but that `gossip` does not export.

Programs read their fields, but neither name nor construct them. So a record is listed under the
way to it, without containers: ``Change.way.PROBE``. The site has no page for such a record, so a
field is listed only if the manual uses it. An enum is listed whole: a program meets all its values.
"""

import dataclasses
import inspect
import re
from annotationlib import Format, get_annotations
from enum import Enum
from importlib import import_module

import gossip
from tests.support.surface import manual
from tests.support.surface.lines import shown


def returned_by(cls):
    for key, member in inspect.getmembers(cls):
        is_property = isinstance(member, property)
        function = member.fget if is_property else member
        if key.startswith("_") or not inspect.isfunction(function):
            continue
        name = f"{cls.__name__}.{key}{'' if is_property else '()'}"
        yield from _annotation(name, _as_text(function).get("return"), function.__module__)


def _annotation(name, annotation, module):
    for word in re.findall(r"\w+", str(annotation)):
        cls = getattr(import_module(module), word, None)
        if not inspect.isclass(cls):
            continue
        if issubclass(cls, Enum) and word not in gossip.__all__:
            for key, member in cls.__members__.items():
                yield f"{name}.{key} = {shown(member.value)}"
        elif dataclasses.is_dataclass(cls) or issubclass(cls, tuple):
            # An exported record is listed already, but it may hold others.
            yield from _record(word if word in gossip.__all__ else name, cls)


def _record(name, cls):
    for base in cls.__mro__:
        fields = _as_text(base)
        properties = [key for key, member in vars(base).items() if isinstance(member, property)]
        for key in (*fields, *properties):
            if _is_shown(name, key):
                yield f"{name}.{key} is an attribute"
                yield from _annotation(f"{name}.{key}", fields.get(key), base.__module__)
    for position, key in enumerate(getattr(cls, "_fields", ()), 1):  # a tuple can be unpacked
        if _is_shown(name, key):
            yield f"{name}.{key} at {position}"


def _is_shown(name, key):
    if key.startswith("_"):
        return False
    owner = name.rpartition(".")[2].removesuffix("()")
    return name in gossip.__all__ or manual.shows_attribute(owner, key)


def _as_text(owner):
    return get_annotations(owner, format=Format.STRING)
