"""The tag and the ``deploy`` handler that let a user try the deployment guide on ``make run``."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path

__all__ = ["deployment_flags", "deployment_hint"]

TAG = "app=web"
DEFAULT_URL = "http://127.0.0.1:8500"
"""The agent that ``gossip`` asks without ``-http-addr``."""
HANDLER = (
    "version=$(cat); sleep 1; "
    # With several datacenters, names have a prefix, as in dc2-node3.
    'if {{ [ "$version" = v2-bad ] || [ "$version" = broken ]; }} '
    '&& [ "${{SERF_SELF_NAME#*-}}" = node3 ]; '
    "then echo 'this version does not start' >&2; exit 3; fi; "
    'printf "%s\\n" "$version" >{folder}/"$SERF_SELF_NAME"/version'
)
"""Writes the payload to a file. The versions ``v2-bad`` and ``broken`` fail on node3."""


def deployment_flags(folder: Path) -> list[str]:
    """Return the flags for agents whose own folders are in `folder`."""
    handler = HANDLER.format(folder=shlex.quote(str(folder.absolute())))
    return [f"-tag={TAG}", f"-event-handler=latest:deploy={handler}"]


def deployment_hint(url: str, folder: Path) -> str:
    """Return the commands that roll out a version through the agent at `url`, and show it."""
    address = "" if url == DEFAULT_URL else f" -http-addr={url}"
    return (
        f"  gossip event{address} -where={TAG} -batch=2 deploy v2\n"
        f"  grep . {shlex.quote(str(folder))}/*/version\n"
    )
