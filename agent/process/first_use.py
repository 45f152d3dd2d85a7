"""Code that a running agent imports when it is first needed.

Such an import reads the disk, where an upgrade may have replaced the package. Code of two releases
must not run in one process, so `pin_release` makes these imports fail with a clear error instead.

An import also fails while the process has no free descriptor or no memory. So the agent's main job
never imports: gossip, handlers, the member list, firing, listing and following events, and leaving.
`load_main_job` imports what that job would otherwise load late, and
``tests/agent/daemon/test_late_imports.py`` finds what is missing there.
"""

import sys
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path
from random import Random
lazy from collections.abc import Iterator

from gossip.errors import GossipError

__all__ = ["ReplacedError", "load_main_job", "pin_release"]

_PACKAGES = ("agent", "gossip", "aiohttp")
"""The packages that are only partly imported at the start."""
_MAIN_JOB = (
    "re2",  # every filter of an event or a query
    "gossip.delivery.event_names",
    "gossip.view.member_index",
    "agent.http.api.event_feed",
    "agent.http.api.consumers",  # their other code comes with the first one, like that of handlers
    "agent.http.api.retained",  # ?dc=*&retain compares the datacenters through it
    "agent.http.filters.pacing",  # ?filter=
    "agent.forward.post",  # ?dc=, and a client's lookup of an ACL token
)
"""Modules of the main job that the library and the short commands leave unloaded."""
_SEALING = ("cryptography.hazmat.primitives.hashes", "cryptography.hazmat.primitives.kdf.hkdf")
"""What `agent.forward.envelope` needs besides the gossip layer's cipher."""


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


def load_main_job(*, is_encrypted: bool) -> None:
    """Import the rest of what the main job needs. Only an agent with a key loads cryptography."""
    for name in (*_MAIN_JOB, *(_SEALING if is_encrypted else ())):
        import_module(name)
    # A fire's ID seeds the choice of members to ask, and a text as the seed imports SHA-512.
    Random("")


@contextmanager
def pin_release() -> Iterator[None]:
    """Raise `ReplacedError` from any import out of a package that has been replaced since."""
    pin = _Pin()
    sys.meta_path.insert(0, pin)
    try:
        yield
    finally:
        sys.meta_path.remove(pin)
