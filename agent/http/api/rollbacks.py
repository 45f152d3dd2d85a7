"""Recognizes a rollback, which is retained although its request does not ask for that.

Otherwise the next new machine would install the very version that was rolled back. A *rollback* has
the name and the selector of a retained event, and a payload that was retained under them before:

    retained so far      the event                     is retained
    v1, v2 for app=web   v1 for app=web                yes
    v1, v2 for app=web   v3 for app=web                no: nobody has said that v3 is fit for that
    v1, v2 for app=web   v1 for one member, a canary   no: it has another selector

Only this agent's history tells what was retained before; see `agent.monitoring.incidents.retained`.
"""

from agent.http.api.fire_options import event_selector
lazy from agent.events.firing import Request
lazy from agent.http.endpoint import Call
lazy from gossip.wire.retained import EventSelector

__all__ = ["earlier_payloads", "is_rollback"]

_OURS = frozenset({"id", "member", "member-tag", "receipts", "request-id", "serf", "where"})
"""A request without any of these parameters is one of Consul's, and keeps its meaning."""


def is_rollback(call: Call, request: Request) -> bool:
    """Whether a request to fire is a rollback that should be retained, and can be."""
    agent = call.agent
    if not agent.cluster.internals.retained_events.table.digest or call.has("retain"):
        return False
    if _OURS.isdisjoint(call.parameters) or request.options.large or agent.seeds.is_joining:
        return False
    return request.payload in earlier_payloads(call, event_selector(call))


def earlier_payloads(call: Call, selector: EventSelector, age: int | None = None) -> set[bytes]:
    """Return the payloads that would make an event a rollback.

    A rollout that has begun already has an `age`, and replaces only an older retained event. An empty
    payload is never among the result, since an unset variable gives one too.
    """
    cluster = call.agent.cluster
    current = cluster.internals.retained_events.table.get((call.rest, selector))
    if current is None or not cluster.config.event_retention:
        return set()
    if age is not None and age <= current.ltime:
        return set()
    return call.monitor.incidents.retained.payloads(call.rest, selector) - {current.payload, b""}
