"""``/v1/internal/late``: the answering side of `agent.datacenters.late`."""

import re

from agent.datacenters.late import AGE, CHECKSUM, SURVEY_PATH, UNCHANGED_SINCE
from agent.datacenters.rivals import Late, Survey, UninformedError, has_changed, survey
from agent.delivery.debts import Debt, State
from agent.delivery.selectors import FILTERS, MEMBER_SELECTORS
from agent.events.firing import JOIN_GRACE, JOIN_SHARE
from agent.http.access import in_path, reads
from agent.http.api.fire_options import event_selector, fire_options, read_selection, wait_of
from agent.http.endpoint import Call, Forwards, Methods, Reply, Route
from agent.http.error_responses import HttpError
from gossip.system.machine import machine_of
from gossip.system.records import to_data

__all__ = ["keep_age", "refuse_if_changed", "routes"]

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
    late = Late(call.rest, call.get("id"), _number(call, CHECKSUM), event_selector(call))
    agent = call.agent
    held = agent.cluster.internals.retained_events.table.get((late.name, late.selector))
    if held and held.id == late.id and agent.user_events.sender.logged(late.name, late.id):
        return Reply(to_data(Survey(is_logged=True, is_retained=True)))  # no member need be asked
    try:
        join_wait = max(JOIN_GRACE, _wait(call) * JOIN_SHARE)
        return Reply(to_data(await survey(agent, late, _number(call, AGE) / 1000, join_wait)))
    except UninformedError as error:
        raise HttpError(503, str(error)) from None


def refuse_if_changed(call: Call, payload: bytes) -> None:
    """Raise `HttpError` if an agent's request to fire rests on a survey that is out of date."""
    clock = _number(call, UNCHANGED_SINCE)
    if clock and has_changed(call.agent, call.rest, payload, clock):
        raise HttpError(503, CHANGED)


async def keep_age(call: Call) -> None:
    """Record when a late event was first fired, after an agent's request has retained it here."""
    if call.caller is None and (age := _number(call, AGE) / 1000):
        own, date = call.agent.config.datacenter, max(machine_of().wall() - age, 0.0)
        arrived = Debt(call.rest, fire_options(call).ident, own, State.FIRED, fired_at=date)
        await call.agent.debts.record([arrived])


def _number(call: Call, name: str) -> int:
    return int(call.get(name)) if _NUMBER.fullmatch(call.get(name)) else 0
