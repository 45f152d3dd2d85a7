"""``gossip receipts``: show which event of a name each member ran last, and how that ended."""

from __future__ import annotations

from collections import Counter

from agent.commands.support.base import HTTP_FLAGS, Command, CommandError, columns, printable
from agent.commands.support.client import ApiError, segment
from agent.commands.support.moments import spoken_moment
from agent.commands.support.payloads import short_payload
from agent.commands.support.receipts import ending_of, last_line, listed
from agent.commands.support.requests import heading
from agent.commands.support.selection import (
    SELECTOR_FLAGS,
    refuse_empty,
    selector_query,
    warn_of_partial_matches,
)
from agent.flags import Flag, UsageError

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from typing import Any

    from agent.commands.support.base import Context

__all__ = ["COMMAND"]

INCOMPLETE = 2
NAMES_WIDTH = 60
"""Characters of names in one line. More continue on the next."""
_UNKNOWN_TIME = "1970-01-01T00:00:00"


def run(context: Context) -> int:
    """Print one line for the members with the same event and outcome, the newest event first."""
    if len(context.args) != 1 or not context.args[0]:
        raise UsageError(["give the name of one event, as in: gossip receipts deploy"])
    refuse_empty(context.flags)
    query = selector_query(context.flags)
    if datacenter := context.flags.text("datacenter"):
        query["dc"] = datacenter
    warn_of_partial_matches(context, query)
    with heading("Error reading the receipts"):
        try:
            path = f"/v1/event/receipts/{segment(context.args[0])}"
            answer = context.client().get(path, query).json()
        except ApiError as error:
            if error.status != 404:
                raise
            raise CommandError("only a gossip-agent from 0.5.0 on can list receipts") from None
    try:
        rows = list(_rows(answer["Members"]))
        lines = [printable(line) for line in _conclusion(answer)]
    except (KeyError, TypeError, AttributeError):
        raise CommandError("Error reading the receipts: the answer is malformed") from None
    if rows:
        lines.insert(0, columns(rows))
    if context.json:
        context.print_json(answer)
    else:
        context.print("\n".join(lines))
    return 0 if answer["Complete"] else INCOMPLETE


def _rows(members: Mapping[str, Any]) -> Iterator[tuple[str, str, str, str]]:
    def order(name: str) -> tuple[int, bool]:
        return -members[name].get("LTime", -1), members[name]["State"] != "handled"

    groups: dict[tuple[str, str, str], list[str]] = {}
    for name in sorted(members, key=order):
        last = members[name]
        groups.setdefault((last.get("ID", ""), last["State"], _cause(last)), []).append(name)
    labels = _labels(members)
    for (ident, state, cause), names in groups.items():
        newest = max(members[name].get("At", _UNKNOWN_TIME) for name in names)
        at = "" if newest.startswith(_UNKNOWN_TIME) else spoken_moment(newest)
        first, *more = _wrapped(names)
        yield labels.get(ident, "-"), state, first, f"{at}  {cause}".strip()
        yield from (("", "", line, "") for line in more)


def _labels(members: Mapping[str, Any]) -> dict[str, str]:
    """Name each event by its payload. The start of its ID is added where that is not enough."""
    payloads: dict[str, str] = {}
    for last in members.values():
        if "ID" in last and not payloads.get(last["ID"]):
            payloads[last["ID"]] = short_payload(last["Payload"])
    counts = Counter(payloads.values())
    return {
        ident: payload if payload and counts[payload] == 1 else f"{payload} ({ident[:13]})".strip()
        for ident, payload in payloads.items()
    }


def _cause(last: Mapping[str, Any]) -> str:
    ending = ending_of(last).removeprefix(", ") if last["State"] != "unhealthy" else ""
    parts = ending, last_line(last), last.get("Remark"), last.get("Problem")
    return ": ".join(filter(None, parts))


def _wrapped(names: list[str]) -> list[str]:
    lines = [names[0]]
    for name in names[1:]:
        lines[-1] += ","
        if len(lines[-1]) + len(name) < NAMES_WIDTH:
            lines[-1] += f" {name}"
        else:
            lines.append(name)
    return lines


def _conclusion(answer: Mapping[str, Any]) -> Iterator[str]:
    yield from (f'There is no member "{name}".' for name in answer["Unknown"])
    if answer["Complete"] and not answer["Members"]:
        yield "The members have handled their events. The token needs node read to list them."
    for event in answer["Retained"]:
        payload = short_payload(event["Payload"]) or event["ID"]
        yield f"Retained for {event['Flags'] or 'all members'}: {payload}"
    if _is_ahead(answer):
        yield "The newest event is not retained, so new machines will get an older one."
    yield from answer.get("Warnings", ())
    if answer["Behind"]:
        yield f"Behind the retained event: {listed(answer['Behind'])}"
    if rollout := answer["Unfinished"]:
        payload = short_payload(rollout["Payload"])
        subject = f"The rollout of {payload}" if payload else "The last rollout"
        yield f"{subject} did not finish. Its ID is {rollout['ID']}"
        if reason := rollout.get("Reason"):
            yield f"It ended with {reason}."
        if flags := rollout.get("Flags"):
            yield f"Its options: {flags}"
    elif not (answer["Complete"] or answer["Unknown"] or answer["Behind"]):
        yield f"{answer['Reason'].capitalize()}."


def _is_ahead(answer: Mapping[str, Any]) -> bool:
    if "Ahead" in answer:
        return bool(answer["Ahead"])
    # An agent of 0.5.0 does not say which retained event selects a member.
    newest_run = max((last.get("LTime", 0) for last in answer["Members"].values()), default=0)
    return bool(answer["Retained"] and answer["Retained"][-1]["LTime"] < newest_run)


COMMAND = Command(
    "receipts",
    "[options] name",
    "Asks each member which event of this name it ran last, and how that ended. Members keep this "
    "in their data directories, so it works at any agent, days later and after restarts.\n\n"
    "Exits with 0 if at least one member has run such an event, each has handled the newest one "
    "that selects it, members under one selector have the same payload, and none is down, silent, "
    "missing, or unhealthy in a rollout. Otherwise it exits with 2, and with 1 on an error. "
    "It also exits with 2 while a member has set retained events aside, and if a successful "
    "deployment was replaced by one that was made before it.",
    flags=(
        *SELECTOR_FLAGS,
        Flag("datacenter", "Ask the members of this datacenter.", value="name", aliases=("dc",)),
        *HTTP_FLAGS,
    ),
    examples=(
        ("gossip receipts deploy", "See which version each member has installed."),
        ("gossip receipts -where=app=web -format=json deploy", "The web servers, for a script."),
    ),
    run=run,
)
