"""Runs the installed ``gossip`` in a project whose own modules have the names of our packages."""

import os
import shlex
import subprocess
import sys
from pathlib import Path

__all__ = ["add_own_modules", "gossip"]


def add_own_modules(folder: Path) -> None:
    """Add a module or package for each of our packages. Each leaves a file if it is run."""
    (folder / "gossip").mkdir()
    for name in ("agent.py", "simulations.py", "gossip/__init__.py"):
        (folder / name).write_text(f"open({str(folder / 'was-run')!r}, 'a').write({name!r})")


def gossip(line: str, folder: Path, **variables: str) -> str:
    """Run a command in `folder`, which is also on PYTHONPATH. It must succeed; return its output."""
    done = subprocess.run(
        [Path(sys.executable).with_name("gossip"), *shlex.split(line)],
        cwd=folder, env=os.environ | {"PYTHONPATH": str(folder)} | variables,
        stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=110, check=False,
    )  # fmt: skip
    assert done.returncode == 0, f"gossip {line}\n{done.stdout}{done.stderr}"
    assert not (folder / "was-run").exists(), (folder / "was-run").read_text()
    return done.stdout
