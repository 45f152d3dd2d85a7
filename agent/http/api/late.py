"""``/v1/internal/late``: the answering side of `agent.datacenters.late`."""

import re

from agent.datacenters.late import CHECKSUM, SURVEY_PATH, UNCHANGED_SINCE
from agent.datacenters.rivals import Late, Survey, UninformedError, has_changed, survey
from agent.delivery.selectors import FILTERS, MEMBER_SELECTORS
from agent.events.firing import JOIN_GRACE, JOIN_SHARE
from agent.http.access import in_path, reads
from agent.http.api.fire_options import event_selector, read_selection, wait_of
from agent.http.endpoint import Call, Forwards, Methods, Reply, Route
from agent.http.error_responses import HttpError
from gossip.system.records import to_data

__all__ = ["refuse_if_changed", "routes"]

CHANGED = "another event of this name has just been fired there, so this one was not; try again"
_NUMBER = re.compile("[0-9]{1,20}")


def routes() -> tuple[Route, ...]:
    """Return the route."""
    return (
        Route(
            SURVEY_PATH,
            Methods.READ,
            earlier_events,
            reads("event", in_path),
            forwards=Forwards.DATACENTER,
            waits=_wait,
            combines=(*FILTERS, *MEMBER_SELECTORS),
        ),
    )


def _wait(call: Call) -> float:
    return wait_of(call) if call.has("wait") else 0.0


async def earlier_events(call: Call) -> Reply:
    """Tell another datacenter which events a late retained one would replace here."""
    read_selection(call)
    checksum = int(call.get(CHECKSUM)) if _NUMBER.fullmatch(call.get(CHECKSUM)) else 0
    late = Late(call.rest, call.get("id"), checksum, event_selector(call))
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
    if _NUMBER.fullmatch(clock) and has_changed(call.agent, call.rest, payload, int(clock)):
        raise HttpError(503, CHANGED)
