"""``/v1/internal/late``: the answering side of `agent.datacenters.late`."""

import re

from agent.datacenters.late import SURVEY_PATH, UNCHANGED_SINCE
from agent.datacenters.rivals import Late, Survey, UninformedError, has_changed, survey
from agent.delivery.selectors import FILTERS, MEMBER_SELECTORS
from agent.events.firing import JOIN_GRACE, JOIN_SHARE
from agent.http.access import in_path, writes
from agent.http.api.fire_options import event_selector, read_selection, wait_of
from agent.http.endpoint import Call, Forwards, Methods, Reply, Route
from agent.http.error_responses import HttpError
from gossip.system.records import to_data
from gossip.wire.retained import EVENT_MAX

__all__ = ["refuse_if_changed", "routes"]

CHANGED = "another event of this name has just been fired there, so this one was not; try again"
_CLOCK = re.compile("[0-9]{1,19}")


def routes() -> tuple[Route, ...]:
    """Return the route."""
    return (
        Route(
            SURVEY_PATH,
            Methods.UPDATE,
            earlier_events,
            writes("event", in_path),
            forwards=Forwards.DATACENTER,
            max_body=EVENT_MAX,
            repeatable=True,
            waits=_wait,
            combines=(*FILTERS, *MEMBER_SELECTORS),
        ),
    )


def _wait(call: Call) -> float:
    return wait_of(call) if call.has("wait") else 0.0


async def earlier_events(call: Call) -> Reply:
    """Tell another datacenter which events a late retained one would replace here. It changes nothing."""
    read_selection(call)
    late = Late(call.rest, call.get("id"), await call.read_body(EVENT_MAX), event_selector(call))
    agent = call.agent
    held = agent.cluster.internals.retained_events.table.get((late.name, late.selector))
    if held and held.id == late.id and agent.user_events.sender.logged(late.name, late.id):
        return Reply(to_data(Survey(is_logged=True, is_retained=True)))  # no member need be asked
    try:
        return Reply(to_data(await survey(agent, late, max(JOIN_GRACE, _wait(call) * JOIN_SHARE))))
    except UninformedError as error:
        raise HttpError(503, str(error)) from None


def refuse_if_changed(call: Call, payload: bytes) -> None:
    """Raise `HttpError` if an agent's request to fire rests on a survey that is out of date."""
    clock = call.get(UNCHANGED_SINCE)
    if _CLOCK.fullmatch(clock) and has_changed(call.agent, call.rest, payload, int(clock)):
        raise HttpError(503, CHANGED)
