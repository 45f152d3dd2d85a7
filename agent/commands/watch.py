"""``gossip watch``: run a program whenever something changes, or show it once."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import time
from dataclasses import replace

from agent.commands.support.arguments import command_line
from agent.commands.support.base import HTTP_FLAGS, Command, CommandError
from agent.commands.support.client import ApiError
from agent.commands.support.interrupts import Interrupts
from agent.commands.support.requests import ANSWER_TIMEOUT, WAIT, heading, is_transient
from agent.decode import Body
from agent.flags import Flag, UsageError, parse_bool
from agent.model.watches import EVENT, KV_TYPES, TYPES, PlanError, watch_plan
from agent.watches.feed_progress import FeedProgress
from agent.watches.progress import Progress
from gossip.errors import GossipError

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from agent.commands.support.base import Context
    from agent.commands.support.client import Client
    from agent.model.watches import Plan
    from agent.watches.progress import News

__all__ = ["COMMAND"]

END_TIMEOUT = 5.0
"""Seconds between terminating a handler and killing it."""


def run(context: Context) -> int:
    """Watch until interrupted or the handler fails. Without a handler, print one result."""
    plan = _plan(context)
    with heading("Error querying the agent"):
        kind = FeedProgress if plan.kind == EVENT and context.args else Progress
        changes = _changes(context, context.client(), plan, kind(plan, wait=WAIT))
        if not context.args:
            # ASCII only, so that network data cannot control the terminal.
            context.print(json.dumps(next(changes).value, indent=4))
            return 0
        args = command_line(context, context.args)
        context.following = True
        with Interrupts(signal.SIGINT, signal.SIGTERM) as ending:
            for news in changes:
                _handle(args, news, ending)
    return 0


def _plan(context: Context) -> Plan:
    flags = context.flags
    values: dict[str, object] = {
        key: flags.text(key)
        for key in ("type", "datacenter", "name", "service", "state", "key", "prefix")
        if flags.text(key)
    }
    values |= {key: True for key in ("stale", "wan") if flags.on(key)}
    if tags := flags.list("tag"):
        values["tag"] = tags
    if text := flags.text("passingonly"):
        passing = parse_bool(text)
        if passing is None:
            raise UsageError([f'flag -passingonly: invalid boolean "{text}", use true or false'])
        values["passingonly"] = passing
    try:
        return watch_plan(Body(values))
    except PlanError as error:
        raise UsageError([str(error)]) from None


def _changes(context: Context, client: Client, plan: Plan, progress: Progress) -> Iterator[News]:
    """Yield changes forever. Only requests after the first result are retried.

    Raises:
        ApiError: the first request failed, or the agent refuses a later one.
    """
    first, untold = True, 0
    while True:
        started = time.monotonic()
        try:
            response = client.request(
                "GET", progress.target(), timeout=ANSWER_TIMEOUT, missing_ok=plan.kind in KV_TYPES
            )
            elapsed = time.monotonic() - started
            news = progress.answered(response.index, response.body, elapsed)
        except (ApiError, GossipError) as error:
            is_refused = isinstance(error, ApiError) and not is_transient(error)
            if is_refused and progress.fall_back():
                continue
            if first or is_refused:
                raise error if isinstance(error, ApiError) else ApiError(str(error)) from None
            delay = progress.failed()
            context.note(f"{error}; trying again in {delay:g} seconds")
            time.sleep(delay)
            continue
        if missed := progress.missed:
            context.note(f"missed {missed} event{'s' * (missed > 1)}, or more if the log was lost")
            progress.missed, untold = 0, untold + missed
        if news is not None:
            yield replace(news, missed=untold) if plan.kind == EVENT else news
            first, untold = False, 0
        time.sleep(progress.pause)


def _handle(args: Sequence[str], news: News, ending: Interrupts) -> None:
    """Run the handler with our stdout and stderr. Raise `CommandError` if it fails."""
    environment = os.environ | news.environment
    ending.deferred = True  # an interrupt inside Popen would orphan the process
    try:
        process = subprocess.Popen(args, stdin=subprocess.PIPE, env=environment)
    except (OSError, ValueError) as error:
        raise CommandError(f"Error starting handler: {error}") from None
    try:
        ending.resume()
        process.communicate(news.data)
    finally:
        _end(process)
    if process.returncode > 0:
        raise CommandError(f"Error executing handler: exit status {process.returncode}")
    if process.returncode < 0:
        raise CommandError(f"Error executing handler: signal {-process.returncode}")


def _end(process: subprocess.Popen[bytes]) -> None:
    """Terminate the handler if it is still running after an interrupt."""
    if process.poll() is None:
        process.terminate()
        try:
            process.wait(END_TIMEOUT)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
    if process.stdin is not None:
        with contextlib.suppress(BrokenPipeError):  # the handler left input unread
            process.stdin.close()


COMMAND = Command(
    "watch",
    "-type=<type> [options] [handler…]",
    "Runs the handler whenever the result changes, with the result as JSON on stdin and the "
    "index in CONSUL_INDEX. Runs never overlap: changes during a run are delivered together "
    "afterwards. A failing handler ends the watch with exit code 1. Without a handler, the "
    "result is printed once.\n\n"
    "An event watch first delivers the agent's buffered events, possibly none, and then each "
    "new event once. A line on stderr and GOSSIP_EVENTS_MISSED count the events that it misses. "
    "Catalog and health watches need a leader in the datacenter.\n\n"
    "The handler's words are joined by spaces and run by $SHELL or /bin/sh; -shell=false runs "
    "it directly. All arguments after its first word belong to the handler.",
    flags=(
        Flag("type", f"What to watch: {', '.join(TYPES)}.", value="type"),
        Flag("key", "The key; with the type key.", value="key"),
        Flag("prefix", "The prefix, or / for all keys; with the type keyprefix.", value="prefix"),
        Flag("name", "Only events of this name.", value="name"),
        Flag("service", "The service; with the type checks, only its checks.", value="name"),
        Flag("tag", "Only instances with this tag; with the type service.", value="tag", many=True),
        Flag(
            "passingonly",
            "Only instances whose checks all pass: true or false; with the type service.",
            value="truth",
        ),
        Flag("state", "Only checks in this state; with the type checks.", value="state"),
        Flag("wan", "The WAN pool; with the type members."),
        Flag("datacenter", "Ask about this datacenter.", value="name", aliases=("dc",)),
        Flag("stale", "Let any server answer, not only the leader."),
        Flag("shell", "Run the handler in a shell (default true)."),
        *HTTP_FLAGS,
    ),
    examples=(
        (
            "gossip watch -type=event -name=deploy 'jq -r .[].Payload | base64 -d'",
            "React to events.",
        ),
        (
            "gossip watch -type=service -service=web -passingonly=true ./balance",
            "Run a program when the healthy instances of a service change.",
        ),
        ("gossip watch -type=members -shell=false ./rewrite 'two words'", "Without a shell."),
        ("gossip watch -type=keyprefix -prefix=app/ ./reload", "Run a program when keys change."),
        ("gossip watch -type=nodes", "Show the nodes once."),
    ),
    run=run,
    flags_first=True,
)
