"""Gives each watch a stable ID, so that it keeps its position after an edit.

Several handlers with one filter that are edited at once are told apart by their program, or their URL
up to the ``?``. One that is not recognized inherits instead; see `agent.watches.succession`. A handler
that is removed, and added again with the same filter and command, has the same ID. It therefore
repeats no event.
"""

import json
import re
from hashlib import blake2b
from urllib.parse import urlsplit
lazy from collections.abc import Mapping, Sequence

from agent.model.event_filters import USER
from agent.model.watches import EVENT, POOL, HttpHandler, ScriptHandler
from gossip.handlers.cursors import UNKNOWN
lazy from agent.model.watches import Plan
lazy from gossip.handlers.cursors import ProgressFile

__all__ = [
    "describe",
    "fingerprints_of",
    "has_same_filter",
    "identity_of",
    "match_edited",
    "names_of",
    "predecessors",
]

_FINGERPRINTS = 4
_OF_FILTER = 2
"""The position of the fingerprint of the filter alone."""
_USERS = frozenset({USER, "*"})
_PROGRAM = re.compile(r"\s*([\w./+-]{1,200})(?:[\s;]|$)")
"""The first word of a shell command, unless it is more than a path."""


def names_of(plan: Plan) -> tuple[str, ...]:
    """Return the names of the user events that a plan takes. An empty name stands for all."""
    if plan.kind == EVENT:
        return (dict(plan.query).get("name", ""),)
    return tuple(one.name if one.kind == USER else "" for one in plan.filters if one.kind in _USERS)


def identity_of(plan: Plan) -> str | None:
    """Return the hash that names a plan's progress file, or None if the plan takes no user events.

    It is part of the stored format. It leaves out token, timeout, ``idempotent`` and ``latest``.
    """
    return _hash([*_selection(plan), *_handler(plan)]) if names_of(plan) else None


def fingerprints_of(plan: Plan) -> tuple[str, ...]:
    """Return hashes of what an edit may leave the same, the most telling first. They are stored.

    These are filter and handler; the filter and the program or URL; the filter; the handler.
    """
    selection, handler = _selection(plan), _handler(plan)
    is_http = isinstance(plan.handler, HttpHandler)
    target = str(handler[1]).partition("?")[0].rpartition("@")[2] if is_http else _program(plan)
    kind = plan.kind, bool(names_of(plan))
    parts = [selection, handler], [selection, target], [selection], [handler]
    return tuple(_hash([kind, *one]) for one in parts)


def has_same_filter(one: Sequence[str], other: Sequence[str]) -> bool:
    """Whether the plans with these fingerprints have the same filter. A stored list may be short."""
    return len(one) >= _FINGERPRINTS and one[_OF_FILTER] == other[_OF_FILTER]


def predecessors[Old](
    new: Mapping[int, Sequence[str]], old: Mapping[Old, Sequence[str]]
) -> dict[int, Old]:
    """Pair new plans with the old ones that they were edited from, given the fingerprints of each.

    Plans with the same first fingerprint pair in order. A later fingerprint must single out one on each side.
    """
    pairs: dict[int, Old] = {}
    left = {
        one: fingerprints for one, fingerprints in old.items() if len(fingerprints) >= _FINGERPRINTS
    }
    for at in range(_FINGERPRINTS):
        for key, fingerprints in new.items():
            found = [one for one in left if left[one][at] == fingerprints[at]]
            rivals = [one for one in new if one not in pairs and new[one][at] == fingerprints[at]]
            if key in rivals and found and (at == 0 or len(found) == len(rivals) == 1):
                pairs[key] = found[0]
                del left[found[0]]
    return pairs


def match_edited(
    plans: Mapping[int, Plan], files: Sequence[ProgressFile]
) -> dict[int, ProgressFile]:
    """Pair plans that were edited while the agent was down with their progress files."""
    states = {file: file.state or UNKNOWN for file in files}
    if len(plans) == len(files) == 1:
        state = states[files[0]]
        if state.after and not state.fingerprints:  # release 0.3.0 stores none
            return dict.fromkeys(plans, files[0])
    return predecessors(
        {at: fingerprints_of(plan) for at, plan in plans.items()},
        {file: state.fingerprints for file, state in states.items()},
    )


def describe(plan: Plan) -> str:
    """Name a plan by its filter, and its program or host. Arguments and URLs may hold secrets."""
    if plan.filters:
        names = (f"{one.kind}:{one.name}" if one.name else one.kind for one in plan.filters)
        what = f"{'event' if plan.kind == POOL else plan.kind} handler for {','.join(names)}"
    elif plan.kind == EVENT:
        what = f"event {name}" if (name := names_of(plan)[0]) else "all events"
    else:
        what = f"{plan.kind} watch"
    if isinstance(plan.handler, HttpHandler):
        return f"{what} by HTTP to {urlsplit(plan.handler.url).hostname}"
    return f"{what} to {program}" if (program := _program(plan)) else what


def _program(plan: Plan) -> str:
    match plan.handler:
        case ScriptHandler(args=("sh" | "/bin/sh", "-c", command, *_)):
            return found[1] if (found := _PROGRAM.match(command)) else "sh"
        case ScriptHandler(args=args):
            return args[0]
        case _:
            return ""


def _selection(plan: Plan) -> list[object]:
    filters = [(one.kind, one.name) for one in plan.filters]
    return [plan.kind, dict(plan.query).get("name", ""), filters]


def _handler(plan: Plan) -> list[object]:
    if isinstance(plan.handler, HttpHandler):
        return [plan.handler.method, plan.handler.url, sorted(plan.handler.headers)]
    return [plan.handler.args] if plan.handler else []


def _hash(parts: list[object]) -> str:
    return blake2b(json.dumps(parts).encode(), digest_size=12).hexdigest()
