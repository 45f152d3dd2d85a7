"""Retained events as the HTTP API and the commands show them."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Sequence

    from gossip.wire.retained import EventSelector, RetainedEvent

__all__ = ["flags_of", "unretained_warning"]

MAX_SHOWN = 3
"""Events that one warning names."""
MAX_PAYLOAD = 40
"""Bytes of each payload that it shows."""


def flags_of(selector: EventSelector) -> str:
    """Return the flags of ``gossip event`` that give this selector, quoted for a shell."""
    flags = [f"-where={text}" for text in selector.where]
    flags += (f"-member={name}" for name in selector.member)
    flags += (f"-tag={text}" for text in selector.member_tag)
    filters = {"node": selector.node, "service": selector.service, "tag": selector.tag}
    flags += (f"-{key}={pattern}" for key, pattern in filters.items() if pattern)
    return shlex.join(flags)


def unretained_warning(events: Sequence[RetainedEvent]) -> dict[str, str]:
    """Return the field for the answer to an event that leaves these retained, if there are any."""
    if not events:
        return {}
    shown = ", ".join(map(_described, reversed(events[-MAX_SHOWN:])))
    if len(events) > MAX_SHOWN:
        shown += f" and {len(events) - MAX_SHOWN} more"
    return {
        "Warning": f"This event is not retained, so new machines will get the retained {shown}."
    }


def _described(event: RetainedEvent) -> str:
    payload = event.payload[:MAX_PAYLOAD].decode("utf-8", "replace")
    flags = flags_of(event.selector)
    return f'"{payload}" ({flags})' if flags else f'"{payload}"'
