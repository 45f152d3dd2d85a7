"""The records and enums that a class returns, but that `gossip` does not export.

Programs read their fields, but neither name nor construct them. So a record is listed under the
way to it, without containers: ``Change.way.PROBE``. The site has no page for such a record, so a
field is listed only if the manual uses it. An enum is listed whole: a program meets all its values.
"""

import ast
import dataclasses
import inspect
import re
from enum import Enum
from functools import cache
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
        yield from _annotation(name, function.__annotations__.get("return"), function.__module__)


def _annotation(name, annotation, module):
    for word in re.findall(r"\w+", str(annotation)):
        cls = _names_in(module).get(word)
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
        fields = inspect.get_annotations(base)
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


@cache
def _names_in(module_name):
    """Return a module's names, with those that it imports only for type checkers."""
    module = import_module(module_name)
    names = dict(vars(module))
    for statement in ast.parse(inspect.getsource(module)).body:
        for node in statement.body if isinstance(statement, ast.If) else ():
            if isinstance(node, ast.ImportFrom) and node.module.startswith("gossip."):
                source = vars(import_module(node.module))
                names |= {one.asname or one.name: source.get(one.name) for one in node.names}
    return names
