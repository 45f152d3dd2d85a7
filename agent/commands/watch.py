"""``gossip watch``: run a program whenever something changes, or show it once."""

import json
import os
import select
import signal
import subprocess
import time
from contextlib import suppress
from dataclasses import replace
lazy from collections.abc import Iterator, Sequence

from agent.commands.support.arguments import command_line
from agent.commands.support.base import HTTP_FLAGS, Command, CommandError
from agent.commands.support.client import ApiError
from agent.commands.support.descendants import POLL_INTERVAL, end
from agent.commands.support.empty_values import NotEmpty
from agent.commands.support.interrupts import Interrupts
from agent.commands.support.requests import ANSWER_TIMEOUT, WAIT, heading, is_transient
from agent.commands.support.servers import no_wan_hint
from agent.decode import Body
from agent.flags import Flag, UsageError, parse_bool
from agent.model.watches import EVENT, KV_TYPES, TYPES, PlanError, watch_plan
from agent.watches.feed_progress import FeedProgress
from agent.watches.progress import Progress, retry_delay
from gossip.errors import GossipError
lazy from agent.commands.support.base import Context
lazy from agent.commands.support.client import Client
lazy from agent.model.watches import Plan
lazy from agent.watches.progress import News

__all__ = ["COMMAND"]

RECONNECT_INTERVAL = 1.0
"""Seconds between attempts to reach an agent that is away. They cost it nothing."""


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
        signals = [signal.SIGINT, signal.SIGTERM]
        if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:  # respect nohup
            signals.append(signal.SIGHUP)
        with Interrupts(*signals) as ending:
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
    client.follows = True
    first, untold, failures, was_away = True, 0, 0, False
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
            progress.failed()
            is_away = isinstance(error, ApiError) and not error.status
            failures = 0 if is_away else failures + 1
            delay = RECONNECT_INTERVAL if is_away else retry_delay(failures)
            if not is_away:
                context.note(f"{error}; trying again in {delay:g} seconds")
            elif not was_away:
                context.note(f"{error}; trying again every second")
            was_away = is_away
            time.sleep(delay)
            continue
        failures, was_away = 0, False
        untold += _report_losses(context, progress)
        if news is not None:
            if first and context.flags.on("wan") and not news.value:
                context.hint(no_wan_hint(client))
            yield replace(news, missed=untold) if plan.kind == EVENT else news
            first, untold = False, 0
        time.sleep(progress.pause)


def _report_losses(context: Context, progress: Progress) -> int:
    """Print the new losses, and return their number for the handler. An unknown number is 1."""
    missed = progress.missed
    if missed:
        context.note(f"missed {missed} event{'s' * (missed > 1)}")
    if progress.has_gap:
        context.note("events may be missing: the agent has lost its log, or was replaced")
        missed += 1
    progress.missed = 0
    progress.has_gap = False
    return missed


def _handle(args: Sequence[str], news: News, ending: Interrupts) -> None:
    """Run the handler with our stdout and stderr. Raise `CommandError` if it fails."""
    environment = os.environ | news.environment
    ending.deferred = True  # an interrupt inside Popen would orphan the process
    try:
        process = subprocess.Popen(args, stdin=subprocess.PIPE, bufsize=0, env=environment)
    except (OSError, ValueError) as error:
        raise CommandError(f"Error starting handler: {error}") from None
    try:
        ending.resume()
        _feed(process, news.data)
        process.wait()
    finally:
        if process.poll() is None:
            ending.deferred, ending.received = True, False  # a second interrupt kills at once
            end(process, lambda: ending.received)
        if process.stdin is not None:
            process.stdin.close()
    if process.returncode > 0:
        raise CommandError(f"Error executing handler: exit status {process.returncode}")
    if process.returncode < 0:
        raise CommandError(f"Error executing handler: signal {-process.returncode}")


def _feed(process: subprocess.Popen[bytes], data: bytes) -> None:
    """Write the handler's input while it runs. A background process may hold the pipe unread."""
    assert process.stdin is not None  # noqa: S101 - it is started with a pipe
    rest = memoryview(data)
    with process.stdin as pipe, suppress(BrokenPipeError):
        os.set_blocking(pipe.fileno(), False)
        while rest and process.poll() is None:
            select.select([], [pipe], [], POLL_INTERVAL)
            rest = rest[pipe.write(rest) or 0 :]


def _handler_filter(name: str, kind: str, result: str, *, instead: str = "") -> NotEmpty:
    """Refuse an empty filter before a handler, unless the flag `instead` narrows the watch."""
    return NotEmpty(
        name,
        f"The handler would have got {result}. For that, leave the flag out",
        when=lambda flags: (
            bool(flags.args) and flags.text("type") == kind and not flags.text(instead)
        ),
    )


COMMAND = Command(
    "watch",
    "-type=<type> [options] [handler…]",
    "Runs the handler whenever the result changes, with the result as JSON on stdin and the "
    "index in CONSUL_INDEX. Runs never overlap: changes during a run are delivered together "
    "afterwards. A failing handler ends the watch with exit code 1. Without a handler, the "
    "result is printed once. When the watch is told to stop, a running handler and the processes "
    "below it get SIGTERM, and SIGKILL 5 seconds later.\n\n"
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
        Flag(
            "datacenter",
            "Ask about this datacenter. For another one's events, ask an agent there.",
            value="name",
            aliases=("dc",),
        ),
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
    not_empty=(
        _handler_filter("name", "event", "every event"),
        _handler_filter("tag", "service", "instances with any tag"),
        _handler_filter("passingonly", "service", "failing instances too"),
        _handler_filter("service", "checks", "the checks of every service", instead="state"),
        _handler_filter("state", "checks", "checks in every state", instead="service"),
    ),
    flags_first=True,
)
