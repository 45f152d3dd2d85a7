"""Masks the secrets that a mistake has put into a name, which a message then quotes.

In ``/v1/event/fire/deploy&token=S``, the token is part of the event's name. It is part of the
datacenter's in ``?dc=east;token=S``. Any message may quote such a name, even at another member. So
messages are masked where they leave: in the log, and in the errors of the HTTP interface.
"""

import re

from gossip.wire.invitation import hide_invitations

__all__ = ["HIDDEN", "hide_stray_secrets"]

HIDDEN = "<hidden>"
_TOKEN = re.compile(
    rf"""
    (
        (?: (?<=[^\s"'`_]) (?<![\s"'`]-)  # attached to other text: no log key, flag or has_token
          | [&;?] [a-z]+_                 # or a parameter such as access_token
        )
        token (?:=|%(?:25)*3D)            # however often it was percent-encoded
    )
    (?!{HIDDEN}|\*\*\*)
    [^"'`\\\n]+                           # a plus has become a space, so only a quote ends it
    """,
    re.IGNORECASE | re.VERBOSE,
)


def hide_stray_secrets(text: str) -> str:
    """Mask invitations, and whatever follows ``token=`` within a name."""
    return _TOKEN.sub(rf"\1{HIDDEN}", hide_invitations(text))
