"""Whether the client of a read may fire an event. Only such a client may have members run checks.

A check can start a program, so it runs on demand only for a client that could start a handler too.
Two agents may each know half of the answer. The first one sees the client's address and headers,
and the one that serves the request knows the token's rights. So the first agent marks the target of
a client whose fire it would refuse, and a forwarded request keeps the mark. A client that adds the
mark itself only gives up a right.
"""

from agent.acl.rights import Need
from agent.config.rule_language import Policy
from agent.http.error_responses import HttpError
from agent.http.guard import Guard
from agent.http.routing import Target
lazy from agent.http.endpoint import Call

__all__ = ["mark_reader", "may_fire"]

READ_ONLY = "read-only"


def mark_reader(call: Call) -> None:
    """The `Route.check` of a route that calls `may_fire` and can be forwarded."""
    if call.has(READ_ONLY) or _guard_admits_fire(call):
        return
    target = Target.parse(call.target)  # without a fragment, in which the mark would be lost
    call.target = f"{target.raw}?{READ_ONLY}&{target.query}"
    call.parameters = {**call.parameters, READ_ONLY: ""}


def may_fire(call: Call) -> bool:
    """Whether an authorized request's client may fire the event that is named in the path."""
    if call.has(READ_ONLY) or not _guard_admits_fire(call):
        return False
    return call.rights is None or call.rights.grants(Need("event", Policy.WRITE, call.rest))


def _guard_admits_fire(call: Call) -> bool:
    """A fire is a PUT, so the stricter rule for a GET that changes state does not apply."""
    guard = Guard.of(call.agent.config)
    try:
        if call.from_client:
            guard.check_path(f"/v1/event/fire/{call.rest}")
        if call.caller is not None:
            guard.check_write(call.caller, has_token=call.own_token is not None)
    except HttpError:
        return False
    return True
