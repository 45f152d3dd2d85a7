"""``gossip inspect``: read a pool without joining it, and say what is wrong.

It knows no agent and runs no node: it speaks to gossip ports through `gossip.wire` alone.
Metadata that is not Serf's tags is shown in hex.

Of several keys, the first encrypts. About 30 s after a member has failed or left, only its name is
known, and a plain memberlist pool omits it. There is no passive or read-only member.
"""

import asyncio
import sys
from contextlib import suppress
from typing import Any
lazy from collections.abc import Callable, Sequence

from agent.commands.inspect.problems import Problem, may_pass, problems_of
from agent.commands.inspect.questions import Questions
from agent.commands.inspect.survey import DEFAULT_PORT, Survey
from agent.commands.support.base import FORMAT, Command, CommandError, columns, printable
from agent.commands.support.keys import POOL_FLAGS, read_keys
from agent.durations import parse_duration
from agent.flags import Flag, UsageError
from agent.model.fail_tag import FAIL_TAG, keys_in
from gossip.errors import ConfigError, WireError
from gossip.wire.address import parse_seed
from gossip.wire.values import decode_tags
lazy from agent.commands.inspect.views import Record
lazy from agent.commands.support.base import Context

__all__ = ["COMMAND", "inspect"]

LIMIT = 64
TIMEOUT = "5s"
PAUSE = 2.0
"""Seconds before the second look, in which gossip reaches every member of a LAN."""
_NOT_WELL = 2
_PROGRESS_WIDTH = 60
_INTERNAL_TAGS = frozenset({
    "acls", "bootstrap", "build", "expect", "ft_fs", "ft_si", "gapi", "glead", "grpc_port",
    "grpc_tls_port", "id", "port", "raft_vsn", "rc_tm", "use_tls", "vsn", "vsn_max", "vsn_min",
    "wan_join_port", "gback", "ghold",
})  # fmt: skip
"""Tags that agents set for each other. The web UI hides the same ones."""


def run(context: Context) -> int:
    """Inspect the pool. Return 0 if all is well, and 2 otherwise."""
    questions, limit = _settings(context)
    shows_progress = sys.stderr.isatty() and not context.json

    def progress(text: str) -> None:
        if shows_progress:
            sys.stderr.write(f"\r{text.ljust(_PROGRESS_WIDTH)}\r")
            sys.stderr.flush()

    try:
        survey, problems = asyncio.run(inspect(context.args, questions, limit, progress))
    finally:
        progress("")
    if not survey.pools:
        raise CommandError("\n".join(survey.failures))
    report = _report(survey, problems)
    if context.json:
        context.print_json(report)
    else:
        _print(context, report)
    return _NOT_WELL if problems else 0


async def inspect(
    seeds: Sequence[str], questions: Questions, limit: int, progress: Callable[[str], None]
) -> tuple[Survey, list[Problem]]:
    """Look at a pool, and once more if what is wrong may pass."""
    survey = Survey(questions, limit, progress)
    await survey.run(seeds)
    problems = problems_of(survey)
    if not any(map(may_pass, problems)):
        return survey, problems
    progress("waiting to look again")
    await asyncio.sleep(PAUSE)
    again = Survey(questions, limit, lambda text: progress(f"second look: {text}"))
    await again.run(seeds)
    if not again.pools:
        return survey, problems_of(again) + problems
    return again, problems_of(again, problems)


def _settings(context: Context) -> tuple[Questions, int]:
    if not context.args:
        raise UsageError(["expects the gossip address of at least one member"])
    if (limit := int(context.flags.values.get("limit", LIMIT))) < 1:
        raise UsageError(["flag -limit: must be at least 1"])
    try:
        timeout = parse_duration(context.flags.text("timeout", TIMEOUT))
    except ValueError as error:
        raise UsageError([f"flag -timeout: {error}"]) from None
    if timeout <= 0:
        raise UsageError(["flag -timeout: must be above 0"])
    try:
        for seed in context.args:
            parse_seed(seed, DEFAULT_PORT)
        keys = read_keys(context)
        if len(keys) > 1:
            context.note(
                "Warning: the pool must have the first key. The others only decrypt answers."
            )
        return Questions(keys, context.flags.text("label"), timeout), limit
    except ConfigError as error:
        raise UsageError([str(error)]) from None
    except UnicodeEncodeError:
        raise UsageError(["flag -label: is not valid UTF-8"]) from None


def _report(survey: Survey, problems: list[Problem]) -> dict[str, Any]:
    pools = [
        {
            "Members": [_member(member, survey) for member in pool.members],
            "Views": [view.owner for view in pool.views],
        }
        for pool in survey.pools
    ]
    return {
        "OK": not problems,
        "Pools": pools,
        "Problems": [{"Kind": p.kind, "Members": p.members, "Text": p.text} for p in problems],
    }


def _member(member: Record, survey: Survey) -> dict[str, Any]:
    contact = survey.contacts.get(member.identity) if member.live else None
    tags = None
    if member.meta.startswith(b"\xff"):  # Serf's mark for tags
        with suppress(WireError):
            tags = decode_tags(member.meta)
    return {
        "Name": member.name,
        "Address": member.where,
        "Status": member.status,
        "UDP": contact and contact.udp,
        "TCP": contact and contact.tcp_error is None,
        "Tags": tags or {},
        "Meta": member.meta.hex() if tags is None else "",
    }


def _tags_text(tags: dict[str, str]) -> str:
    if "vsn" in tags:  # an agent; in a Serf pool, a tag such as `port` is the user's
        internal = _INTERNAL_TAGS | {FAIL_TAG} if keys_in(tags) else _INTERNAL_TAGS
        tags = {key: value for key, value in tags.items() if value and key not in internal}
    return ",".join(f"{key}={value}" for key, value in sorted(tags.items()))


def _print(context: Context, report: dict[str, Any]) -> None:
    pools, answers = report["Pools"], {True: "yes", False: "no", None: "-"}
    for number, pool in enumerate(pools, 1):
        rows = [["Node", "Address", "Status", "UDP", "TCP", "Tags"]]
        for one in pool["Members"]:
            tags = _tags_text(one["Tags"])
            pings = answers[one["UDP"]], answers[one["TCP"]]
            meta = f"0x{one['Meta']}" if one["Meta"] else tags
            rows.append([one["Name"], one["Address"] or "-", one["Status"], *pings, meta])
        heading = f"Pool {number}\n" if len(pools) > 1 else ""
        context.print(f"{heading}{columns(rows)}\n")
    for problem in report["Problems"]:
        context.print(printable(problem["Text"]))
    if report["OK"]:
        context.print(
            "All is well: every live member answers over UDP and TCP, and the views agree."
        )


COMMAND = Command(
    "inspect",
    "[options] address...",
    "Reads a pool without joining it and without an agent: one of gossip-agent, Serf, Consul or plain "
    f"memberlist. Each address is a member's gossip port (default {DEFAULT_PORT}). It lists "
    "the members, asks the live ones for their views, pings them over UDP and TCP, and says what "
    "is wrong.\n\n"
    "Exits with 0 if all is well, 2 if not or if some members were not asked, and 1 if no address "
    "could be read.",
    flags=(
        *POOL_FLAGS,
        Flag("limit", f"Most members to ask (default {LIMIT}).", value="number", integer=True),
        Flag("timeout", f"Time to wait for each answer (default {TIMEOUT}).", value="duration"),
        FORMAT,
    ),
    examples=(
        ("gossip inspect 10.0.0.1 10.0.0.2", "Check that two agents are in one healthy pool."),
        ("gossip inspect -key-file=key 10.0.0.1:7946", "Inspect an encrypted Serf pool."),
    ),
    run=run,
)
