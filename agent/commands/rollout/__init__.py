"""``gossip event -batch``: fires an event at a few members at a time, and stops at failures.

The command only sets the pace. The agents keep the rollout's age and members, and each member its
outcome, so the same ID resumes it at any agent; see "The path of a rollout" in the architecture.
"""

from __future__ import annotations

import shlex
import signal
import sys
from typing import TYPE_CHECKING, Any

from agent.commands.rollout.batches import Batches
from agent.commands.rollout.older_agent import OlderAgent
from agent.commands.rollout.options import read_options
from agent.commands.rollout.plan import make_plan
from agent.commands.rollout.remote import Remote
from agent.commands.rollout.report import Report
from agent.commands.support.base import CommandError, printable
from agent.commands.support.client import ApiError
from agent.commands.support.interrupts import Interrupts
from agent.commands.support.requests import heading
from gossip.consul_events import FiredEvent

if TYPE_CHECKING:
    from collections.abc import Mapping

    from agent.commands.rollout.options import Options
    from agent.commands.rollout.plan import Plan
    from agent.commands.support.base import Context

__all__ = ["roll_out"]

INCOMPLETE, INTERRUPTED = 2, 130
OLDER_AGENT = (
    "This agent is older than 0.5.0, so the rollout cannot notice a rollback, and would undo it. "
    "Name a newer agent with -http-addr."
)


def roll_out(context: Context, name: str, payload: bytes, query: Mapping[str, Any]) -> int:
    """Run the rollout, and return the exit status. `query` is that of a single event."""
    options = read_options(context.flags, query)
    service, tag = query.get("service", ""), query.get("tag", "")
    event = FiredEvent(options.ident, name, payload, service_filter=service, tag_filter=tag)
    with heading("Error retrieving members"):
        remote, plan = _prepare(context, event, options)
    report = Report(context, plan)
    if context.flags.on("dry-run"):
        report.print_plan()
        return 0 if plan.batches and not plan.unknown else INCOMPLETE
    try:
        report.begin(event.id)
        status = _run(Batches(remote, plan, options, report), report)
        is_complete = report.end(event.id, _resuming(context, options, report))
        sys.stdout.flush()
    except BrokenPipeError:  # other commands then exit with 0, but members may be left out here
        raise OSError("its reader has ended, so the rollout has stopped") from None
    return 0 if is_complete else status


def _prepare(context: Context, event: FiredEvent, options: Options) -> tuple[Remote, Plan]:
    remote = Remote(context.client(), event, options)
    try:
        answer = remote.plan()
    except ApiError as error:
        if error.status != 404:
            raise
        if options.healthy or options.retains:
            flag = "-healthy" if options.healthy else "-retain"
            raise CommandError(f"Nothing was fired: {flag} needs an agent of 0.5.0.") from None
        context.note(OLDER_AGENT)
        remote = OlderAgent(context.client(), event, options)
        answer = remote.plan()
    plan = make_plan(answer, event, options)
    if "Warning" in answer:
        context.note(printable(answer["Warning"]))
    return remote, plan


def _run(batches: Batches, report: Report) -> int:
    """Go through the batches, and return the exit status in case the rollout is incomplete."""
    try:
        with Interrupts(signal.SIGTERM), heading("Error firing event"):
            batches.run()
    except CommandError as error:
        report.error = str(error)
        report.is_id_refused = error.details.get("Status") == 409
        return 1
    except KeyboardInterrupt:
        report.error = "Interrupted. Handlers that have started go on."
        return INTERRUPTED
    return INCOMPLETE


def _resuming(context: Context, options: Options, report: Report) -> str:
    """Return the command that resumes the rollout, without the token.

    It allows for the known failures: an older agent that lacks the earlier events takes them for new.
    """
    replaced = {"token", "id", "max-failures"}
    given = [pair for pair in context.flags.given if pair[0] not in replaced]
    if allowed := max(options.max_failures, report.lasting_failures()):
        given.append(("max-failures", allowed))
    flags = [f"-{key}" if value is True else f"-{key}={value}" for key, value in given]
    dashes = ["--"] if any(word.startswith("-") for word in context.args) else []
    return shlex.join(["gossip", "event", *flags, f"-id={options.ident}", *dashes, *context.args])
