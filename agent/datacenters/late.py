"""The requests with which one datacenter offers a late retained event to another, and the verdict.

    home: what do you know of this name?   -->   a `Survey`, with the Lamport clock C
    home: fire it, unless changed since C  -->   the usual answer of ``/v1/event/fire``

The second request may reach another server, or arrive after a stall. The clock makes it safe anyway.
The age stays with the event there, since a third datacenter may owe a newer one.
A client's retry and the payment of a debt both take this way.
"""

import json
from math import inf
from typing import NamedTuple
from urllib.parse import quote, urlencode
lazy from collections.abc import Collection

from agent.datacenters.rivals import Survey
from gossip.errors import GossipError
from gossip.system.records import from_data
lazy from agent.datacenters.rivals import Late

__all__ = [
    "AGE",
    "CHECKSUM",
    "SURVEY_PATH",
    "UNCHANGED_SINCE",
    "Dated",
    "DoubtError",
    "guard_for",
    "read_survey",
    "replacement_in",
    "rival_in",
    "superseded",
    "survey_target",
    "target_of",
]

SURVEY_PATH = "/v1/internal/late/"
"""Release 0.9.9 answers 404 there."""
CHECKSUM = "checksum"
AGE = "age-ms"
MAX_AGE = 1e9
"""Seconds that stand for an unknown age."""
UNCHANGED_SINCE = "unchanged-since"
"""The parameter that has the clock. Like `AGE`, it is known only in a request that an agent has made."""


class DoubtError(GossipError):
    """A member may have run a newer event, and does not say."""


class Dated(NamedTuple):
    """An event's age in seconds by its home's record, and the IDs that home had before it."""

    age: float
    older: Collection[str]


def target_of(path: str, late: Late, parameters: dict[str, object]) -> str:
    """Return the target of a request about an event, with its ID and selectors."""
    selectors = {key.replace("_", "-"): one for key, one in late.selector._asdict().items() if one}
    query = urlencode(
        selectors | {"id": late.id} | parameters, doseq=True, errors="surrogateescape"
    )
    return f"{path}{quote(late.name, safe='', errors='surrogateescape')}?{query}"


def survey_target(late: Late, age: float, parameters: dict[str, object]) -> str:
    """Return the target of the first request."""
    return target_of(
        SURVEY_PATH, late, parameters | {CHECKSUM: late.checksum, AGE: _milliseconds(age)}
    )


def guard_for(theirs: Survey, age: float) -> dict[str, object]:
    """Return the parameters that the second request has besides those of any fire."""
    return {UNCHANGED_SINCE: theirs.clock, AGE: _milliseconds(age)}


def _milliseconds(age: float) -> int:
    return round(1000 * min(age, MAX_AGE))


def read_survey(body: bytes) -> Survey:
    """Decode another datacenter's answer. Raise `GossipError`."""
    try:
        return from_data(Survey, json.loads(body))
    except ValueError, RecursionError:
        raise GossipError("the answer about earlier events cannot be read") from None


def rival_in(theirs: Survey, dated: Dated) -> str:
    """Return the ID of the event that a late one would undo, if any. Raise `DoubtError`."""
    rival = theirs.newer(dated.age, dated.older)
    if not rival and (theirs.has_silent or theirs.has_absent):
        raise DoubtError("a member there is down or silent, and may have run a newer event")
    return rival


def replacement_in(ours: Survey, older: Collection[str]) -> str:
    """`rival_in` for the event's home, where Lamport times tell the order. Nothing is undone there."""
    replacement = ours.newer(inf, older)
    if not replacement and ours.has_silent:
        raise DoubtError("a member here is silent, and may have run a newer event")
    return replacement


def superseded(datacenter: str, rival: str) -> str:
    """Say why a late event is not fired."""
    return f"superseded in {datacenter} by {rival}"
