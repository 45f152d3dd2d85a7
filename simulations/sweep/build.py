"""Name the code that does the runs. Rows from different code must not meet in one table."""

import hashlib
from functools import cache
from pathlib import Path

import gossip
from gossip.system.paths import is_file

__all__ = ["build"]

_SIMULATIONS = Path(__file__).parents[1]
_NOT_IN_A_RUN = {"bench", "examples", "selftest", "toplevel"}
"""Folders that no run uses. Only a wheel has ``examples``, and only a checkout ``bench`` and ``toplevel``."""


@cache
def build() -> str:
    """Return the version with a digest of the source, because two checkouts may share a version."""
    digest = hashlib.sha256()
    for package in (Path(gossip.__file__).parent, _SIMULATIONS.with_name("agent"), _SIMULATIONS):
        # Hides errors: a folder that cannot be read supplies no code to the runs either.
        for file in sorted(package.rglob("*.py")):
            # An editor's lock is a broken link with the name of a module.
            if file.relative_to(package).parts[0] not in _NOT_IN_A_RUN and is_file(file):
                digest.update(file.read_bytes())
    return f"{gossip.__version__}+{digest.hexdigest()[:8]}"
