"""``/v1/internal/rollout``: the plan and the steps of ``gossip event -batch``."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any
from uuid import UUID

from agent.decode import Body, DecodeError
from agent.events.absence import status_of
from agent.events.answers import NOT_JOINED
from agent.events.recent import SIZE_LIMIT, new_event
from agent.events.rendering import render_receipt
from agent.events.retained import unretained_warning
from agent.events.rollouts.steps import Steps, UsedIdError, recall
from agent.events.selectors import FILTERS, MEMBER_SELECTORS
from agent.http.access import in_path, lists, writes
from agent.http.admission import record_firing
from agent.http.api.fire_options import event_selector, read_selection, tag_selector_of
from agent.http.api.fire_selection import matching, may_read, require_node_read
from agent.http.endpoint import Call, Methods, Reply, Route
from agent.http.error_responses import HttpError
from agent.overload import BusyError
from gossip.api.reports import MAX_ASKED, NoReport
from gossip.consul_events import FiredEvent, Step
from gossip.errors import LimitError
from gossip.wire.report import CriticalCheck, Report, Rollout
from gossip.wire.retained import RetainedEvent

if TYPE_CHECKING:
    from agent.events.rollouts.steps import Sighting

__all__ = ["routes"]

MAX_BODY = 256 * 1024
MAX_WAIT = 5.0
"""Seconds that one look waits for handlers."""


def routes() -> tuple[Route, ...]:
    """Return the routes."""
    return (
        Route(
            "/v1/internal/rollout/plan/",
            Methods.READ,
            plan,
            lists("node", str),
            combines=(*FILTERS, *MEMBER_SELECTORS),
        ),
        Route(
            "/v1/internal/rollout/step/",
            Methods.UPDATE,
            step,
            writes("event", in_path),
            combines=MEMBER_SELECTORS,
        ),
    )


async def plan(call: Call) -> Reply:
    """List the members of a rollout, for ``gossip event -batch``.

    They are those that the selectors of ``fire`` choose, and those that the rollout ``?id=`` has addressed.
    """
    selector, question = read_selection(call)
    _require_pool(call)
    cluster = call.agent.cluster
    records = call.agent.rollouts
    selected = [member.name for member in await matching(call, selector)]
    ident = _uuid(call.get("id")) if call.has("id") else ""
    if ident:
        await recall(cluster, records, call.rest, ident)
    turns = records.turns(call.rest, ident)
    unconfirmed = {name for name in turns if records.is_unconfirmed(call.rest, ident, name)}
    require_node_read(call, unconfirmed)
    reports = await cluster.reports.ask_all(selected if question.service else (), question)
    members = {}
    for name in (*selected, *unconfirmed):
        member = cluster.member(name)
        report = None if name in unconfirmed else reports.get(name)
        if not isinstance(report, Report) or report.has_service:
            members[name] = {
                "Status": status_of(cluster, name),
                "Confirms": member is None or cluster.gives_receipts(name),
                "MayLackService": isinstance(report, NoReport),
                "Sent": name in turns,
                "Unconfirmed": name in unconfirmed,
            }
    unknown = [name for name in selector.members - members.keys() if not status_of(cluster, name)]
    known = records.get(call.rest, ident)
    stay_retained = []
    if call.has("retain"):
        await _check_room(call, b"")
    elif call.rights is None or call.rights.reads("event", call.rest):
        stay_retained = cluster.keeper.table.events(call.rest)
    return Reply(
        {
            "Members": members,
            "Unknown": sorted(unknown),
            "Agent": cluster.config.name if may_read(call, cluster.config.name) else "",
            "Failures": known.failures if known else 0,
            **unretained_warning(stay_retained),
        }
    )


async def step(call: Call) -> Reply:
    """Take one step of a rollout, for ``gossip event -batch``."""
    try:
        return Reply(await _take(call, Body.parse(await call.read_body(MAX_BODY))))
    except (DecodeError, LimitError) as error:
        raise HttpError(400, str(error)) from None
    except UsedIdError as error:
        raise HttpError(409, str(error)) from None


async def _take(call: Call, body: Body) -> dict[str, Any]:
    agent = call.agent
    _, question = read_selection(call)
    ident = _uuid(body.text("ID"))
    payload = body.binary("Payload")
    members = body.texts("Members")
    if len(members) > MAX_ASKED or len(payload) > SIZE_LIMIT:
        raise LimitError(f"A step takes {MAX_ASKED} members and {SIZE_LIMIT} bytes of payload")
    require_node_read(call, members)
    _require_pool(call)
    event = new_event(call.rest, payload, service=question.service, tag=question.tag, ident=ident)
    sender = agent.user_events.sender
    steps = Steps(agent.cluster, sender, agent.rollouts, event, body.unsigned("Age"))
    match body.text("Step"):
        case "start":
            return {"Age": await _start(call, steps, ident)}
        case "look":
            return await _look(call, steps, body)
        case "send":
            kind = Step.ABSENT if body.truth("Absent") else Step.TURN
            repeats = await steps.send(members, kind, tag_selector_of(call))
            record_firing(call, ident, "send")
            return {"Repeats": repeats}
        case "stop":
            await steps.stop(body.unsigned("Failures"))
            return {}
        case "finish":
            # First, so that a rollout that counts as finished is never left unretained.
            answer = await _retain(call, event, body.unsigned("Age")) if call.has("retain") else {}
            await steps.finish()
            return answer
    raise HttpError(400, "Invalid Step: it has to be start, look, send, stop or finish")


async def _start(call: Call, steps: Steps, ident: str) -> int:
    records = call.agent.rollouts
    is_new = records.get(call.rest, ident) is None
    age = await steps.start()
    record_firing(call, ident, "start")
    if is_new and call.own_token is not None:
        records.merge(Rollout(call.rest, ident, age, token=call.own_token.definition.name))
    return age


async def _check_room(call: Call, payload: bytes) -> None:
    keeper = call.agent.cluster.keeper
    await keeper.up_to_date()
    try:
        keeper.check(call.rest, payload, event_selector(call))
    except LimitError as error:
        raise HttpError(400, str(error)) from None


async def _retain(call: Call, event: FiredEvent, age: int) -> dict[str, bool]:
    cluster = call.agent.cluster
    if not 0 < age < cluster.event_time:
        raise HttpError(400, "Invalid Age: it has to be that of the rollout's start")
    await _check_room(call, event.payload)
    selector = event_selector(call)
    retained = RetainedEvent(event.name, event.payload, event.id, age, selector, is_rollout=True)
    return {"Retained": await cluster.keeper.retain(retained)}


async def _look(call: Call, steps: Steps, body: Body) -> dict[str, Any]:
    feed = call.agent.cluster.feed
    try:
        sightings = await steps.look(body.texts("Members"), min(body.real("Wait"), MAX_WAIT))
    except LimitError as error:
        raise BusyError(str(error)) from None
    # The command passes this place back, so that each look reads only the log's new entries.
    place = {"Log": feed.start, "Read": feed.appended}
    after = min(body.unsigned("Read"), feed.appended) if body.text("Log") == feed.start else 0
    winner = await steps.winner(sightings, after)
    return {
        "Members": {name: _render(call, sighting) for name, sighting in sightings.items()},
        "Newer": winner and {"ID": winner.id, "Payload": winner.payload},
        "Place": place,
        "Gone": [name for name in steps.gone() if may_read(call, name)],
    }


def _render(call: Call, sighting: Sighting) -> dict[str, Any]:
    report = sighting.report
    fields: dict[str, Any] = {
        "Status": sighting.status,
        "Receipt": sighting.receipt and render_receipt(sighting.receipt),
        "Silent": report is NoReport.SILENT,
    }
    if isinstance(report, NoReport):
        fields["Unhealthy"] = f"its checks are unknown, because {report.value}"
    elif report is not None:
        fields["HealthyFor"] = report.healthy_for
        critical = (f"{_check_name(call, check)} is critical" for check in report.critical)
        fields["Unhealthy"] = ", ".join(critical)
        fields["Recovered"] = _check_name(call, report.recovered) if report.recovered else ""
    return fields


def _check_name(call: Call, check: CriticalCheck) -> str:
    if (
        check.service
        and call.rights is not None
        and not call.rights.reads("service", check.service)
    ):
        return "a check that the token may not read"
    return f'check "{check.id}"'


def _require_pool(call: Call) -> None:
    """Refuse a step while the member list cannot be trusted. The command tries again."""
    if call.agent.seeds.is_joining:
        raise HttpError(503, NOT_JOINED)
    if call.agent.leaving:
        raise HttpError(503, "this agent is leaving its pool")


def _uuid(text: str) -> str:
    try:
        return str(UUID(text))
    except ValueError:
        raise HttpError(400, "Invalid id: it has to be a UUID, as from uuidgen") from None
