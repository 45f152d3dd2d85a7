"""Find the peer binaries through ``SERF_BIN``, ``CONSUL_BIN``, ``ETCD_BIN`` or the search path."""

import os
import shutil

__all__ = ["PeerMissingError", "find_peer"]

_ADVICE = {"etcd": "install etcd 3.4 or later with `apt install etcd-server`"}


class PeerMissingError(FileNotFoundError):
    """A genuine peer is not installed; the message says how to name one."""


def find_peer(name: str) -> str:
    """The executable of ``serf``, ``consul``, ``etcd`` or ``alertmanager``.

    Raises:
        PeerMissingError: no executable was found.
    """
    variable = f"{name.upper()}_BIN".replace("-", "_")
    wanted = os.environ.get(variable, name)
    found = shutil.which(wanted)
    if found is None:
        advice = _ADVICE.get(name, f"install {name}")
        raise PeerMissingError(
            f"no executable {wanted!r}: {advice}, or let {variable} name its binary"
        )
    return found
