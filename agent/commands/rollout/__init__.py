"""``gossip event -batch``: fires an event at a few members at a time, and stops at failures.

The command only sets the pace. The agents keep the rollout's age and members, and each member its
outcome, so the same ID resumes it at any agent.
This file moves requests, time and text for `machine`, and is the only one here with I/O.

When the command dies, the rollout stops, which is the safe direction.

The path of a rollout:

1. `agent/commands/rollout/machine.py` is a state machine without I/O, which the command and the
   fleet simulation both drive. Its `agent/commands/rollout/batches.py` takes each step through
   `agent/http/api/rollout.py`. Every step can be repeated, so the command outlasts a restart of its
   agent.
2. The *start* is an event that selects nobody (`agent/events/rollouts/steps.py`). Its Lamport time
   is the rollout's *age*.
3. Each member gets an event of its own, whose ID derives from the rollout's ID and its name.
   Members drop an ID that they have had, so other batches or a second command run no handler twice.
   The event carries the age, by which `gossip/serf/event_log/latest.py` ranks it. A rollback
   therefore wins at each member, whatever the command does.
4. The agent asks the members of the batch for their receipts, and for their *reports*
   (`gossip/api/reports.py`): stored outcomes, services and critical checks. Reports travel over a
   channel, outside the core, because they do not fit a datagram. For `-healthy`,
   `agent/local/report.py` runs the member's checks. `agent/deploy/verdict.py` judges the member.
5. `agent/events/rollouts/rivals.py` looks for a newer event, which ends the rollout early.
6. After the last batch, newcomers get turns, and the members that are away their events. If all
   turns went well, a *finish* event follows. A *note* event carries the options, or counts the
   failures that the user was shown, so that a resumed rollout stops at any others.

`agent/events/rollouts/records.py` stores what these events say, and
`gossip/api/handlers/journal.py` a member's outcomes. From these, `agent/deploy/__init__.py` judges
the members again for `gossip receipts` and the web UI.

What makes a rollout safe in each situation:

* A member leaves before its turn: it is *away*, and is addressed last.
* A member leaves or fails in its turn: its batch waits. It returns with its outcome on disk, or the
  rollout stops.
* A member never returns, and the rollout is resumed at an agent that never knew it: the other
  agents' records name it.
* A member is retired after its turn, and the pool forgets it: the records keep the retirement
  (`agent/events/rollouts/retirements.py`).
* The rollout is resumed after its events have expired: the records have its age, and a member that
  reports an outcome gets no second event.
* The agent has not joined yet: it takes no step, because its clock and member list are behind.
* A clock is wrong: order is Lamport time, and each duration is measured on one machine.
* A member runs an earlier release, which ignores the age: the agent sends it nothing once it has
  seen a newer event for it.
"""

from __future__ import annotations

import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TYPE_CHECKING, Any
from uuid import uuid4

from agent.commands.rollout.effects import LineKind
from agent.commands.rollout.machine import Phase, RolloutMachine
from agent.commands.rollout.remote import MAX_MEMBERS
from agent.commands.support.base import printable, write_error
from agent.commands.support.client import ApiError
from agent.commands.support.interrupts import Interrupts
from agent.commands.support.receipts import show_progress
from agent.commands.support.requests import heading

if TYPE_CHECKING:
    from collections.abc import Mapping

    from agent.commands.rollout.effects import Line, Request
    from agent.commands.support.base import Context
    from agent.commands.support.client import Client

__all__ = ["roll_out"]


def roll_out(context: Context, name: str, payload: bytes, query: Mapping[str, Any]) -> int:
    """Run the rollout, and return the exit status. `query` is that of a single event."""
    rollout = RolloutMachine(
        context.flags, query, name, payload, new_id=str(uuid4()), now=time.monotonic()
    )
    if not payload and "" in context.args:
        context.note("The payload is empty. Is a shell variable unset?")
    with heading("Error planning the rollout"):
        client = context.client()
    try:
        _drive(rollout, client, context)
        if context.json and rollout.document is not None:
            context.print_json(rollout.document)
        _show(rollout.take_lines(), context)
    except BrokenPipeError:  # other commands then exit with 0, but members may be left out here
        if context.flags.on("dry-run"):
            raise
        raise OSError("its reader has ended, so the rollout has stopped") from None
    return rollout.status


def _drive(rollout: RolloutMachine, client: Client, context: Context) -> None:
    try:
        with Interrupts(signal.SIGTERM):
            while rollout.phase is not Phase.ENDED:
                _show(rollout.take_lines(), context)
                if (timeout := rollout.next_timeout()) is not None:
                    time.sleep(max(timeout - time.monotonic(), 0))
                    rollout.handle_timeout(time.monotonic())
                else:
                    answers = _send_all(client, rollout.take_requests())
                    rollout.receive_answers(answers, time.monotonic())
    except KeyboardInterrupt:
        rollout.interrupt()


def _send_all(client: Client, requests: list[Request]) -> list[Any]:
    if len(requests) == 1:
        return [_send(client, requests[0])]
    threads = ThreadPoolExecutor(MAX_MEMBERS)
    try:
        return list(threads.map(partial(_send, client), requests))
    finally:
        threads.shutdown(wait=False, cancel_futures=True)


def _send(client: Client, request: Request) -> Any:
    try:
        return client.request(request.method, request.path, request.query, body=request.body).json()
    except ApiError as error:
        return error


def _show(lines: list[Line], context: Context) -> None:
    for kind, text in lines:
        if not context.json and sys.stderr.isatty():
            show_progress(text if kind is LineKind.PROGRESS else "")
        if kind is LineKind.NOTE or (kind is LineKind.DETAIL and not context.json):
            context.note(printable(text))
        elif kind is LineKind.ERROR:
            write_error(text, as_json=context.json)
        elif kind is LineKind.RESULT and not context.json:
            context.print(printable(text))
    sys.stdout.flush()
