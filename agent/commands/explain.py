"""``gossip explain``: tell why a member has its status, and what to do next."""

import shutil
import sys
import textwrap
lazy from collections.abc import Iterator
lazy from typing import Any

from agent.commands.support.base import HTTP_FLAGS, Command, CommandError, printable
from agent.commands.support.client import ApiError, MissingRouteError, segment
from agent.commands.support.last_runs import run_text
from agent.commands.support.moments import length_of, length_of_span, local_moment
from agent.commands.support.requests import heading, known, unknown
from agent.commands.support.servers import NOT_IN_WAN, is_client
from agent.commands.support.troubles import trouble_lines
from agent.commands.support.unknown_members import unknown_here
from agent.flags import Flag, UsageError
lazy from agent.commands.support.base import Context
lazy from agent.commands.support.client import Client

__all__ = ["COMMAND"]


def run(context: Context) -> int:
    """Print the agent's explanation of one member."""
    if len(context.args) != 1 or not context.args[0]:
        raise UsageError(["a single node name must be specified"])
    name = context.args[0]
    query = {key: "1" for key in ("ask", "wan") if context.flags.on(key)}
    query["wait"] = "5s"  # for the member's checks
    with heading("Error explaining"):
        client = context.client()
        try:
            found = client.get(f"/v1/agent/members/{segment(name)}/explain", query).json()
        except ApiError as error:
            if error.status != 404 or isinstance(error, MissingRouteError):
                raise
            _check_member(client, name, wan="wan" in query)
            raise
    try:
        text = "\n".join(_lines(found))
    except KeyError, TypeError:
        raise CommandError("Error explaining: the agent's answer is not an explanation") from None
    if context.json:
        context.print_json(found)
    else:
        context.print(text)
    return 0


def _check_member(client: Client, name: str, *, wan: bool) -> None:
    """Raise `CommandError` unless the agent lists the member."""
    members = known(client, "/v1/agent/members", {"wan": "1"} if wan else None)
    names = [str(member.get("Name")) for member in members or () if isinstance(member, dict)]
    if name in names:
        return
    if wan and is_client(client):
        raise CommandError(f"A client {NOT_IN_WAN}")
    if wan:
        raise CommandError(unknown("member", name, names, "gossip members -wan"))
    raise CommandError(unknown_here(client, "explain", "member", name, names))


def _past_lines(found: dict[str, Any]) -> Iterator[str]:
    """Yield the entries of the history. Of a group, only this member's times and cause count."""
    for entry in found["Past"]:
        own = [one for one in entry.get("Spans", ()) if one["Member"] == found["Member"]]
        if own and len(entry["Members"]) > 1:
            cause = f": {own[0]['Cause']}" if own[0]["Cause"] else ""
            text = f"{entry['Text']}. {found['Member']} ({length_of_span(own[0])}){cause}."
            yield _line(f"  {local_moment(own[0]['Start'])}  ", text)
        elif all(entry["Reason"] != change["Text"] for change in found["Changes"]):
            more = f" ({length_of(entry)}). {entry['Reason']}" if entry["Incident"] else "."
            yield _line(f"  {local_moment(entry['Start'])}  ", f"{entry['Text']}{more}")


def _lines(found: dict[str, Any]) -> Iterator[str]:
    yield _line(
        "",
        f"{found['Member']} is {str(found['State']).upper()} since {local_moment(found['Since'])}, "
        f"for {found['For']}, as {found['Observer'] or 'this agent'} sees it.",
    )
    yield from _past_lines(found)
    if found["Earlier"]:
        yield _line("  ", f"(earlier changes left out: {found['Earlier']})")
    for change in found["Changes"]:
        yield _line(f"  {local_moment(change['Time'])}  ", change["Text"])
    for note in found["Notes"]:
        yield _line("  ", note)
    # Nobody expects checks of one that is down.
    doubt = found["Checks"]["Problem"] if found["State"] == "alive" else ""
    if doubt:
        yield _line("  ", f"Its checks are unknown: {doubt}.")
    for lead, text in trouble_lines(found["Checks"]):
        yield _line(lead, text)
    for last in found["LastRuns"]:
        yield _line("  Last run: ", run_text(last))
    for problem in found["Problems"]:
        yield _line("  In the cluster: ", problem)
    nothing = "Nothing to do. But a check may be failing there." if doubt else "Nothing to do."
    # Never wrapped, so that a command in it can be copied.
    yield printable(f"  Next: {found['Next'] or nothing}")


def _line(lead: str, text: str) -> str:
    """Escape a line. On a terminal, wrap it with a hanging indent."""
    line = printable(lead + text)
    if not sys.stdout.isatty():
        return line
    width = max(shutil.get_terminal_size().columns, 40)
    return textwrap.fill(line, width, subsequent_indent=" " * len(lead), break_on_hyphens=False)


COMMAND = Command(
    "explain",
    "[options] name",
    "Tells why a member has its status: who suspected it, on what evidence, and what to do next. "
    "A live member is asked for its failing checks, warnings, past troubles and last runs. "
    "The answer is one agent's view. Times are local, and UTC in JSON.",
    flags=(
        Flag("ask", "Also ask the accusers, and the member if it is back, for their evidence."),
        Flag("wan", "Look at the WAN pool, where names are node.datacenter."),
        *HTTP_FLAGS,
    ),
    examples=(
        ("gossip explain web7", "Find out why web7 has failed."),
        ("gossip explain -ask web7", "Add what the other agents saw."),
    ),
    run=run,
)
