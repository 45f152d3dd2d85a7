"""``/v1/event/receipts``: the last event of a name that each member ran."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from agent.events.absence import status_of
from agent.events.answers import UNKNOWN_MEMBER
from agent.events.last_runs import Survey
from agent.events.parts import name_order
from agent.events.rendering import render_receipt
from agent.events.rollouts.options import flags_for
from agent.events.selectors import FILTERS, MEMBER_SELECTORS
from agent.http.access import in_path, reads
from agent.http.api.event import moment
from agent.http.api.fire_options import event_selector, read_selection
from agent.http.api.fire_selection import may_read, require_node_read
from agent.http.api.retained import doubt_about_pool, render_retained, retained_warnings
from agent.http.api.rollout import observer_for
from agent.http.endpoint import Call, Forwards, Methods, Reply, Route
from gossip.wire.user_event import MILLISECONDS_MAX

if TYPE_CHECKING:
    from agent.events.last_runs import LastRun
    from gossip.wire.report import Rollout

__all__ = ["routes"]


def routes() -> tuple[Route, ...]:
    """Return the route."""
    return (
        Route(
            "/v1/event/receipts/",
            Methods.READ,
            last_runs,
            reads("event", in_path),
            forwards=Forwards.DATACENTER,
            combines=(*FILTERS, *MEMBER_SELECTORS),
        ),
    )


async def last_runs(call: Call) -> Reply:
    """Ask each member which event of this name it ran last, and how that ended.

    It takes the selectors of ``fire``. Members that the token may not read are omitted, but count
    for ``Complete``.
    """
    agent = call.agent
    selector, question = read_selection(call)
    require_node_read(call, selector.members)
    doubt = await doubt_about_pool(call)
    with agent.asking():
        survey = Survey(agent.cluster, agent.rollouts, observer_for(call), question)
        found = await survey.run(event_selector(call))
    unlisted = selector.members - found.members.keys()
    unknown = sorted(name for name in unlisted if not status_of(agent.cluster, name))
    reason = doubt or (UNKNOWN_MEMBER if unknown else found.reason)
    names = sorted((name for name in found.members if may_read(call, name)), key=name_order)
    return Reply(
        {
            "Name": call.rest,
            "Complete": not reason,
            "Reason": reason,
            "Members": {name: _render(found.members[name]) for name in names},
            "Unknown": unknown,
            "Unfinished": found.unfinished and _render_rollout(found.unfinished),
            "Retained": list(
                map(render_retained, agent.cluster.internals.keeper.table.events(call.rest))
            ),
            "Behind": [name for name in names if found.members[name].is_behind],
            "Ahead": [name for name in names if found.members[name].is_ahead],
            **retained_warnings(call, call.rest, found.aside),
        }
    )


def _render_rollout(rollout: Rollout) -> dict[str, Any]:
    details = {"Flags": flags_for(rollout.options), "Reason": rollout.stopped_by}
    known = {key: text for key, text in details.items() if text}
    return {"ID": rollout.id, "Payload": rollout.payload} | known


def _render(last: LastRun) -> dict[str, Any]:
    verdict = {"State": str(last.verdict.state), "Right": last.verdict.is_right}
    if last.verdict.problem:
        verdict["Problem"] = last.verdict.problem
    run = last.run
    if run is None:
        return verdict | {"Remark": last.remark}
    return {
        **render_receipt(run.receipt),
        **verdict,
        "ID": run.rollout or run.id,
        "Rollout": bool(run.rollout),
        "LTime": run.age,
        "Payload": run.payload,
        "Size": run.size,
        "At": moment(min(max(run.at, 0.0), MILLISECONDS_MAX / 1000)),
    }
