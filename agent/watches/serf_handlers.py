"""Serf-compatible event handlers: the input of their programs.

SERF_EVENT        member-{join,leave,failed,update,reap}, user or query
SERF_SELF_NAME    this node's name; SERF_SELF_ROLE is its ``role`` tag, SERF_TAG_X its tag ``x``
SERF_USER_EVENT   a user event's name; SERF_USER_LTIME is its Lamport time
                  GOSSIP_EVENTS_MISSED, an addition, counts the losses since the last user event
GOSSIP_EVENT_ID   a user event's ID; GOSSIP_EVENT_ORIGIN and GOSSIP_EVENT_FIRED_AT are its sender and
                  time, or empty if it came from Serf or Consul
SERF_QUERY_NAME   a query's name; SERF_QUERY_LTIME is its Lamport time
stdin             the payload, or one tab-separated line per member: name, address, role, tags

The tags are read anew for each execution.
"""

import re
from dataclasses import dataclass
from datetime import UTC, datetime
lazy from collections.abc import Mapping, Sequence

from agent.model.event_filters import QUERY, USER
from agent.watches.progress import MISSED_VARIABLE
lazy from gossip.events import Member
lazy from gossip.handlers.selection import Taken

__all__ = ["ID_VARIABLE", "Invocation", "event_variables", "member_event", "query", "user_event"]

ID_VARIABLE = "GOSSIP_EVENT_ID"
_NOT_IN_NAMES = re.compile("[^A-Z0-9_]")


@dataclass(slots=True, frozen=True)
class Invocation:
    """The input of a handler for one event.

    Attributes:
        kind: Serf's name for the kind of event.
        name: the name of a user event or query; otherwise empty.
        env: the variables specific to the event.
        members: those of a member event.
    """

    kind: str
    name: str
    env: dict[str, str]
    stdin: bytes
    members: "tuple[Member, ...]" = ()

    def environment(self, own: Member) -> dict[str, str]:
        """Return the variables that describe the event and the local member, `own`."""
        tags = {
            f"SERF_TAG_{_NOT_IN_NAMES.sub('_', tag.upper())}": value
            for tag, value in own.tags.items()
        }
        names = {"SERF_SELF_NAME": own.name, "SERF_SELF_ROLE": own.tags.get("role", "")}
        return tags | names | {"SERF_EVENT": self.kind} | self.env


def user_event(
    name: str,
    ltime: int,
    payload: bytes,
    missed: int = 0,
    variables: Mapping[str, str] | None = None,
) -> Invocation:
    """Build the handler input for a user event. `missed` counts the losses since the last one."""
    env = {"SERF_USER_EVENT": name, "SERF_USER_LTIME": str(ltime), MISSED_VARIABLE: str(missed)}
    return Invocation(USER, name, {**env, **(variables or {})}, _line(payload))


def event_variables(taken: Taken | None) -> dict[str, str]:
    """Return an event's ID, origin and time as the feed shows them. What is unknown is empty."""
    origin, fired_at = "", ""
    if taken and taken.logged.fired_at is not None:
        origin = (taken.logged.origin or "").replace("\0", "\ufffd")
        moment = datetime.fromtimestamp(taken.logged.fired_at, UTC)
        fired_at = moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")
    ident = taken.event.id if taken else ""
    return {ID_VARIABLE: ident, "GOSSIP_EVENT_ORIGIN": origin, "GOSSIP_EVENT_FIRED_AT": fired_at}


def query(name: str, ltime: int, payload: bytes) -> Invocation:
    """Build the handler input for a query."""
    env = {"SERF_QUERY_NAME": name, "SERF_QUERY_LTIME": str(ltime)}
    return Invocation(QUERY, name, env, _line(payload))


def member_event(kind: str, members: Sequence[Member]) -> Invocation:
    """Build the handler input for a member event."""
    return Invocation(kind, "", {}, b"".join(map(_member_line, members)), tuple(members))


def _line(payload: bytes) -> bytes:
    """End a non-empty payload with a newline, which ``read`` needs in most shells."""
    return payload if not payload or payload.endswith(b"\n") else payload + b"\n"


def _member_line(member: Member) -> bytes:
    tags = ",".join(f"{tag}={value}" for tag, value in member.tags.items())
    fields = (member.name, member.addr, member.tags.get("role", ""), tags)
    text = "\t".join(field.replace("\t", "\\t").replace("\n", "\\n") for field in fields)
    return f"{text}\n".encode("utf-8", "surrogateescape")
