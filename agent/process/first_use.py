"""Code that a running agent imports when it is first needed.

Such an import reads the disk, where an upgrade may have replaced the package. Code of two releases
must not run in one process, so `pin_release` makes these imports fail with a clear error instead.

Gossip, the member list, firing and listing events, and leaving keep working after such an upgrade.
"""

from __future__ import annotations

import sys
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING

from gossip.errors import GossipError

if TYPE_CHECKING:
    from collections.abc import Iterator

__all__ = ["ReplacedError", "pin_release"]

_PACKAGES = ("agent", "gossip", "aiohttp")
"""The packages that are only partly imported at the start."""


class ReplacedError(GossipError):
    """The installed package is no longer the one that this process started from."""


class _Pin:
    """An import finder that finds nothing, and refuses a module once its package is replaced."""

    def __init__(self) -> None:
        self._at_start = {name: _installed(name) for name in _PACKAGES}

    def find_spec(self, name: str, _path: object, _target: object = None) -> None:
        package = name.partition(".")[0]
        if package in self._at_start and _installed(package) != self._at_start[package]:
            raise ReplacedError(
                f"cannot load {name}: its package was upgraded or removed while the agent ran;"
                " restart the agent"
            )


def _installed(package: str) -> tuple[int, int] | None:
    """Identify an installed package by one of its files. An installer writes all of them again."""
    try:
        status = Path(import_module(package).__file__ or "").stat()
    except FileNotFoundError:
        return None
    return status.st_mtime_ns, status.st_size


@contextmanager
def pin_release() -> Iterator[None]:
    """Raise `ReplacedError` from any import out of a package that has been replaced since."""
    pin = _Pin()
    sys.meta_path.insert(0, pin)
    try:
        yield
    finally:
        sys.meta_path.remove(pin)
