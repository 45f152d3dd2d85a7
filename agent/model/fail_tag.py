"""The tag by which a member says that it is unhealthy: a check stays critical, or a deployment has failed.

    tag `gfail`   unhealthy:6953a1f0c2d4,6953a2117b09+

Each entry is an *incident ID*, which the code and the stored file call `key`. It is a Unix time and
two random bytes, and members that fail together choose the same one. So all agents derive the same
``id`` for their messages, whenever they start. An incident ID has one of three states:

    ID    a check has been critical for the member's delay, or a deployment has failed
    ID?   the same before the agent's restart. It keeps an incident open, but opens none
    ID+   its checks have recovered. An ID that merely vanishes proves no recovery

A member with more IDs than fit shows them in turns, and ends the tag with the word `more`. An ID
that is absent then stays open, and `ID-` says that it has ended without a recovery.

The tag names no check, because every member and every reader of the member list can see it.
"""

import os
import re
from enum import StrEnum
lazy from collections.abc import Mapping

__all__ = [
    "FAIL_TAG",
    "LONGEST_FAIL_TAG",
    "MAX_WORDS",
    "KeyState",
    "is_key",
    "keys_in",
    "made_at",
    "may_omit",
    "new_key",
    "tag_for",
]

FAIL_TAG = "gfail"
MAX_WORDS = 6
"""Words in the tag. Other agents read no more, and users' tags may fill the other bytes."""
_MORE = "more"
_PREFIX = "unhealthy:"
"""Without ``report_checks``, a user may set the tag to a value that looks like an incident ID."""
LONGEST_FAIL_TAG = _PREFIX + ",".join(MAX_WORDS * ["0123456789ab+"])
"""The longest possible value, used to check in advance that all tags fit."""

_KEY = re.compile(r"[0-9a-f]{12}")
_WORD = re.compile(rf"({_KEY.pattern})([?+]?)")


class KeyState(StrEnum):
    """The state of an incident ID, as the mark behind it."""

    FAILING = ""
    RESTORED = "?"
    RECOVERED = "+"
    REMOVED = "-"  # `keys_in` leaves it out, like an ID that has vanished


def new_key(now: float) -> str:
    """Return an incident ID that is made at a Unix time."""
    return f"{int(now) % 2**32:08x}{os.urandom(2).hex()}"


def is_key(text: str) -> bool:
    """Whether a text has the form of an incident ID."""
    return _KEY.fullmatch(text) is not None


def made_at(key: str) -> int:
    """Return the Unix time of an incident ID, by the clock of the member that made it."""
    return int(key[:8], 16)


def tag_for(keys: Mapping[str, KeyState], *, has_more: bool = False) -> str:
    """Return the value of `FAIL_TAG` for one or more incident IDs."""
    words = [key + state for key, state in keys.items()]
    return _PREFIX + ",".join([*words, _MORE] if has_more else words)


def may_omit(tags: Mapping[str, str], key: str) -> bool:
    """Whether an incident ID that a member's tag lacks may still be open there."""
    value = tags.get(FAIL_TAG, "")
    return value.endswith(f",{_MORE}") and key + KeyState.REMOVED not in value


def keys_in(tags: Mapping[str, str]) -> dict[str, KeyState]:
    """Return the incident IDs in a member's tags. A user's own tag of this name has none."""
    value = tags.get(FAIL_TAG, "")
    if not value.startswith(_PREFIX):
        return {}
    words = map(_WORD.fullmatch, value.removeprefix(_PREFIX).split(",")[:MAX_WORDS])
    return {word[1]: KeyState(word[2]) for word in words if word}
