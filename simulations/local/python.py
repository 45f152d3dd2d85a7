"""Run this project's modules as programs from any working directory."""

from __future__ import annotations

import sys
from pathlib import Path

__all__ = ["LAUNCHER", "python_module"]

LAUNCHER = str(Path(__file__).parents[2] / "gossip_agent_main.py")
"""The script that replaces ``python -m``, which prefers the user's modules to ours of the same name."""


def python_module(name: str) -> tuple[str, ...]:
    """Return the command that runs our module `name`."""
    return (sys.executable, "-P", LAUNCHER, name)
