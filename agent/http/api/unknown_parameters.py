"""Names the parameters that a route ignores, so that a mistyped selector does not pass in silence."""

import json
lazy from collections.abc import Container, Sequence

from agent.http.access_log import shown_name
lazy from agent.http.endpoint import Call

__all__ = [
    "MAX_NAME",
    "OF_CONSUL_CLIENTS",
    "quoted",
    "unknown_headers",
    "unknown_names",
    "unknown_warning",
]

OF_CONSUL_CLIENTS = frozenset({
    "cached", "consistent", "index", "max_stale", "near", "ns", "partition", "relay-factor", "stale",
    "wan",
})  # fmt: skip
"""Options that clients add to any request. Not ``filter`` and ``node-meta``, which mean to select."""
_OF_ANY_READ = OF_CONSUL_CLIENTS | {
    "connect", "dc", "filter", "global", "hash", "local-only", "merge-central-config", "node-meta",
    "peer", "pretty", "sameness-group", "token", "wait",
}  # fmt: skip
"""With the other query options of Consul's Go client. The dispatcher judges ``dc`` and ``filter``."""
MAX_NAMES = 5
MAX_NAME = 40
"""Characters of a name that are shown."""


def unknown_headers(call: Call, known: Container[str]) -> dict[str, str]:
    """Return the header that names the unknown parameters of a read, if it has any."""
    names = unknown_names(call, known)
    return {"X-Gossip-Warning": unknown_warning(names)} if names else {}


def unknown_names(call: Call, known: Container[str]) -> list[str]:
    """Return the unknown parameters of a read."""
    return [name for name in call.parameters if not (name in known or name in _OF_ANY_READ)]


def unknown_warning(names: Sequence[str]) -> str:
    """Return a sentence in ASCII that names the first few of these parameters."""
    shown = [quoted(name) for name in names[:MAX_NAMES]]
    more = f" and {len(names) - MAX_NAMES} more" if len(names) > MAX_NAMES else ""
    return f"Unknown parameters were ignored: {', '.join(shown)}{more}."


def quoted(name: str) -> str:
    """Quote a parameter's name, without any part that may be a value or a token."""
    return json.dumps(shown_name(name)[:MAX_NAME])
