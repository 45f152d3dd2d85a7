"""Generates the table of methods in the fixture's reference from their docstrings.

It lives among the tests because the simulations and the agent may not import each other.
"""

import inspect
import re
lazy from collections.abc import Iterator

from agent.manual import Generated, table
from simulations.fixture.base import GossipCluster

FOR_THE_PLUGIN = {
    "start",
    "close",
    "report",
    "check_partition",
    "conclude",
    "catch_up",
    "take_crashes",
}


def parameter_text(parameter: inspect.Parameter) -> str:
    """Return a parameter without its type."""
    text = str(parameter.replace(annotation=parameter.empty))
    if isinstance(parameter.default, tuple):
        return f"{parameter.name}=..."  # too long for a cell
    return text.replace("'", '"')


def usage(name: str, member: object) -> str:
    """Return how a test reads a property or calls a method."""
    if not inspect.isfunction(member):
        return name
    _self, *parameters = inspect.signature(member).parameters.values()
    texts = [parameter_text(parameter) for parameter in parameters]
    kinds = [parameter.kind for parameter in parameters]
    if inspect.Parameter.KEYWORD_ONLY in kinds and inspect.Parameter.VAR_POSITIONAL not in kinds:
        texts.insert(kinds.index(inspect.Parameter.KEYWORD_ONLY), "*")
    prefix = "await " if inspect.iscoroutinefunction(member) else ""
    return f"{prefix}{name}({', '.join(texts)})"


def effect(member: object) -> str:
    """Return a docstring as one line. The page explains arguments in sections of their own."""
    text = (inspect.getdoc(member) or "").partition("\nArgs:")[0]
    text = re.sub(r"Raises:\s+(\w+):", r"Raises `\1` if", text)
    return " ".join(text.replace("``", "`").split())


def methods() -> Iterator[str]:
    rows = [
        (f"`{usage(name, member)}`", effect(member))
        for name, member in vars(GossipCluster).items()
        if not name.startswith("_") and name not in FOR_THE_PLUGIN
    ]
    yield "\n"
    yield table(("method", "effect"), rows)


REFERENCE = Generated("python -m tests.docs.fixture_methods docs/reference/fixture.md", methods)

if __name__ == "__main__":
    REFERENCE.main()
