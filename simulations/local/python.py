"""Run this project's modules as programs from any working directory."""

import sys
from pathlib import Path

__all__ = ["LAUNCHER", "python_module"]

_PACKAGE = Path(__file__).parents[1]
# A wheel has this package in a private folder, and those of toplevel/ beside that folder.
_SITE = _PACKAGE.parents[1] if _PACKAGE.parent.name == "gossip-agent-packages" else _PACKAGE.parent
# Hides errors: this is a folder of our own package, which Python has just read.
_TOP_LEVEL = _PACKAGE / "toplevel" if (_PACKAGE / "toplevel").is_dir() else _SITE
LAUNCHER = str(_TOP_LEVEL / "gossip_agent_main" / "__init__.py")
"""The script that replaces ``python -m``, which prefers the user's modules to ours of the same name."""


def python_module(name: str) -> tuple[str, ...]:
    """Return the command that runs our module `name`."""
    return (sys.executable, "-P", LAUNCHER, name)
