"""Recognizes the line of ``gossip invite`` where an address belongs.

The line holds the pool's gossip key, so no message may quote it.
"""

import re

from gossip.errors import ConfigError

__all__ = ["PREFIX", "hide_invitations", "is_invitation", "refuse_invitation"]

PREFIX = "gossip-invitation-"
_LINE = re.compile(rf"{PREFIX}[0-9]+\.eyJ[\w=%.-]*", re.IGNORECASE)
"""A JSON object in base64 begins with ``eyJ``. So a host or file may still have a name with the prefix."""


def is_invitation(text: str) -> bool:
    """Whether the text has an invitation, or the beginning of one."""
    return _LINE.search(text) is not None


def refuse_invitation(address: str) -> None:
    """Raise `ConfigError` if the address has an invitation."""
    if is_invitation(address):
        raise ConfigError(
            "an invitation is not an address: save it in a file,"
            " and run `gossip init -invitation=FILE` on the new machine"
        )


def hide_invitations(text: str) -> str:
    """Replace each invitation in a message."""
    return _LINE.sub(f"{PREFIX}<hidden>", text)
