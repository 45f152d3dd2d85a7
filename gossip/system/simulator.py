"""Start the simulator as a program, and write values for its command line.

The package ``simulations`` cannot be imported by its name: many projects have one of their own.
"""

import json
import re
import sys
from collections.abc import Mapping
from pathlib import Path

from gossip.system.paths import is_file

__all__ = ["MAX_RUNS", "simulator_command", "toml_text"]

MAX_RUNS = 10_000
"""A sweep keeps its runs in memory, and a typo should not occupy a machine for weeks."""
_SITE = Path(__file__).resolve().parents[2]
_LAUNCHERS = ("gossip_agent_main", "simulations/toplevel/gossip_agent_main")
"""Where the launcher is, in a wheel and in a checkout."""


def simulator_command(module: str) -> list[str]:
    """Return the command that runs a module of the simulator that was installed with this package.

    Raises:
        FileNotFoundError: the package was copied without the simulator.
    """
    for folder in _LAUNCHERS:
        if is_file(launcher := _SITE / folder / "__init__.py"):
            return [sys.executable, "-P", str(launcher), module]
    raise FileNotFoundError(f"the simulator is not installed in {_SITE}; install gossip-agent")


def toml_text(value: object) -> str:
    """Write a number, a string, a boolean, or a list or table of them as TOML, on one line.

    Raises:
        TypeError: the value is of another type.
    """
    if hasattr(value, "tolist"):  # a number or an array of NumPy
        value = value.tolist()
    match value:
        case bool():
            return "true" if value else "false"
        case int() | float():
            return repr(value)
        case str():
            return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")
        case list() | tuple():
            return f"[{', '.join(map(toml_text, value))}]"
        case Mapping():
            pairs = (f"{_key(str(key))} = {toml_text(item)}" for key, item in value.items())
            return f"{{{', '.join(pairs)}}}"
    raise TypeError(f"{value!r} is not a number, a string, a bool, a list or a dict")


def _key(name: str) -> str:
    return name if re.fullmatch("[A-Za-z0-9_-]+", name) else toml_text(name)
