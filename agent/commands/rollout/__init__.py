"""``gossip event -batch``: fires an event at a few members at a time, and stops at failures.

The command only sets the pace. The agents keep the rollout's age and members, and each member its
outcome, so the same ID resumes it at any agent; see "The path of a rollout" in the architecture.
This file moves requests, time and text for `machine`, and is the only one here with I/O.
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
        if kind is LineKind.NOTE:
            context.note(printable(text))
        elif kind is LineKind.ERROR:
            write_error(text, as_json=context.json)
        elif kind is LineKind.RESULT and not context.json:
            context.print(printable(text))
    sys.stdout.flush()
