"""Run this project's modules as programs from any working directory."""

from __future__ import annotations

import sys
from pathlib import Path

__all__ = ["python_module"]

ROOT = Path(__file__).parents[2]
PACKAGES = ("agent", "gossip", "simulations")


def python_module(name: str) -> tuple[str, ...]:
    """Return the command that runs module `name`.

    ``python -m`` searches the working directory first, where another project's ``agent`` could
    shadow ours. In that case, add ``-P`` to skip the directory.
    """
    foreign = any(
        Path(f"{package}.py").exists()
        or (Path(package).is_dir() and not Path(package).samefile(ROOT / package))
        for package in PACKAGES
    )
    return (sys.executable, *(["-P"] if foreign else []), "-m", name)
