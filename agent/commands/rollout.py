"""``gossip event -batch``: fires an event at a few members at a time, and stops at failures.

Each member gets an event of its own, whose ID is derived from the rollout's ID and its name. No
state is kept: agents ignore an ID that they have had, so the same rollout can be run again, at any
agent and with other batches, and it then only asks for the earlier receipts.
"""

from __future__ import annotations

import base64
import re
import shlex
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple
from uuid import UUID, uuid4

from agent.commands.rollout_report import LEFT, NOT_STARTED, Report
from agent.commands.support.base import CommandError
from agent.commands.support.client import ApiError, segment
from agent.commands.support.interrupts import Interrupts
from agent.commands.support.requests import heading
from agent.durations import parse_duration
from agent.events.parts import (
    filter_for,
    filter_room,
    name_order,
    part_id,
    why_unnameable,
)
from agent.events.recent import SIZE_LIMIT
from agent.events.selectors import Selector
from agent.flags import UsageError
from agent.version import is_ours, release_of
from gossip.consul_events import FiredEvent
from gossip.events import MemberStatus
from gossip.wire.receipt import ReceiptState

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from agent.commands.support.base import Context
    from agent.flags import ParsedFlags

__all__ = ["roll_out"]

INCOMPLETE, INTERRUPTED = 2, 130
MAX_REQUESTS = 32
"""Requests for receipts at a time."""
FIRST_WAIT, LATER_WAIT = 0.25, 2.0
"""Seconds that one such request waits. The first is short, to see whether a handler that an earlier
command started still runs. The others end too, so that the members of a large batch take turns."""
_WITHOUT_RECEIPTS = {"0.1.0", "0.2.0"}
_IN_PROGRESS = {ReceiptState.RUNNING, ReceiptState.PENDING}
_PERMANENT = {ReceiptState.FAILED, ReceiptState.MISSED}


class _Options(NamedTuple):
    ident: str
    size: int
    is_share: bool
    max_failures: int


def roll_out(context: Context, name: str, payload: bytes, query: Mapping[str, Any]) -> int:
    """Run the rollout, and return the exit status. `query` is that of a single event."""
    options = _options(context.flags, query)
    selector = Selector(query.get("member-tag", ()), query.get("node", ""))
    event = FiredEvent(
        options.ident, name, payload, "", query.get("service", ""), query.get("tag", "")
    )
    with heading("Error retrieving members"):
        members = _selected(context, selector)
        unconfirming = _unconfirming(context, selector, members)
    room = filter_room(event, SIZE_LIMIT)
    for member in members:
        # JSON has a replacement character for each byte that is not UTF-8.
        if reason := why_unnameable(member["Name"].replace("\ufffd", "\udcff"), room):
            raise CommandError(f"Nothing was fired. {member['Name']} cannot be reached: {reason}.")
    names = [member["Name"] for member in members]
    size = max(len(names) * options.size // 100, 1) if options.is_share else options.size
    report = Report(
        context,
        [names[first : first + size] for first in range(0, len(names), size)],
        down=[one["Name"] for one in members if one["Status"] == MemberStatus.FAILED],
        unconfirming=unconfirming,
    )
    if context.flags.on("dry-run"):
        report.plan()
        return 0 if names else INCOMPLETE
    rollout = _Rollout(context, event, report, parse_duration(query["wait"]))
    try:
        status = rollout.run(options.max_failures)
        sys.stdout.flush()
    except BrokenPipeError:  # other commands then exit with 0, but members may be left out here
        raise OSError("its reader has ended, so the rollout has stopped") from None
    return status


def _options(flags: ParsedFlags, query: Mapping[str, Any]) -> _Options:
    errors = [
        f"flag -batch cannot be combined with -{flag}"
        for flag in ("serf", "coalesce", "large", "datacenter")
        if flags.on(flag)
    ]
    found = re.fullmatch(r"([0-9]{1,9})(%?)", flags.text("batch").strip())
    size, is_share = (int(found[1]), bool(found[2])) if found else (0, False)
    if not size or (is_share and size > 100):
        errors.append(f'flag -batch: "{flags.text("batch")}" is not a number from 1, or 1% to 100%')
    if (max_failures := flags.values.get("max-failures", 0)) < 0:
        errors.append("flag -max-failures: it cannot be negative")
    try:
        ident = str(UUID(query["id"]) if "id" in query else uuid4())
    except ValueError:
        errors.append("flag -id: it has to be a UUID, as from uuidgen")
    if errors:
        raise UsageError(errors)
    return _Options(ident, size, is_share, max_failures)


def _selected(
    context: Context, selector: Selector, query: Mapping[str, str] | None = None
) -> list[dict[str, Any]]:
    members = context.client().get("/v1/agent/members", query).objects()
    try:
        present = (one for one in members if one["Status"] != MemberStatus.LEFT)
        chosen = [one for one in present if selector.selects(one["Name"], one["Tags"])]
    except (KeyError, TypeError, AttributeError):
        raise ApiError("the answer is not a list of members") from None
    return sorted(chosen, key=lambda one: name_order(one["Name"]))


def _unconfirming(context: Context, selector: Selector, members: list[dict[str, Any]]) -> list[str]:
    """Return the members that give no receipts.

    Only the agent can tell a library member from a Serf agent. An older one ignores the question
    and lists all members, so the tags decide.
    """
    names = [one["Name"] for one in members if not _confirms(one["Tags"])]
    listed = _selected(context, selector, {"without-receipts": "1"}) if names else []
    without = {one["Name"] for one in listed}
    return [name for name in names if name in without]


def _confirms(tags: Mapping[str, str]) -> bool:
    build = tags.get("build", "")
    return is_ours(build) and release_of(build) not in _WITHOUT_RECEIPTS


class _Rollout:
    def __init__(self, context: Context, event: FiredEvent, report: Report, wait: float) -> None:
        self._context = context
        self._client = context.client()
        self._event = event
        self._report = report
        self._wait = wait
        self._earlier: set[str] = set()  # members whose state was final before this command

    def run(self, max_failures: int) -> int:
        report, status = self._report, INCOMPLETE
        report.begin(self._event.id)
        threads = ThreadPoolExecutor(MAX_REQUESTS)
        try:
            with Interrupts(signal.SIGTERM), heading("Error firing event"):
                for number, batch in enumerate(report.batches):
                    self._run_batch(number, batch, threads)
                    report.end_batch(number)
                    bad = report.bad()
                    if len(bad) > max_failures and (bad - self._earlier).intersection(batch):
                        break
        except CommandError as error:
            report.error, status = str(error), 1
        except KeyboardInterrupt:
            report.error, status = "Interrupted. Handlers that have started go on.", INTERRUPTED
        finally:
            threads.shutdown(wait=False, cancel_futures=True)
        return 0 if report.end(self._event.id, self._resuming(max_failures)) else status

    def _run_batch(self, number: int, batch: Sequence[str], threads: ThreadPoolExecutor) -> None:
        receipts, deadline = self._report.receipts, time.monotonic() + self._wait
        for name in batch:
            receipts[name] = {"State": ReceiptState.SILENT}
            if self._request(name).get("AlreadyFired"):
                self._earlier.add(name)
        waiting, longest = list(batch), FIRST_WAIT
        while waiting and (longest == FIRST_WAIT or time.monotonic() < deadline):
            answers = threads.map(partial(self._receipt, deadline, longest), waiting)
            for name, receipt in zip(waiting, answers, strict=True):
                receipts[name] = receipt
                if receipt["State"] in _IN_PROGRESS:
                    self._earlier.discard(name)
                self._report.progress(number)
            waiting, longest = list(filter(self._report.is_open, waiting)), LATER_WAIT
        self._earlier.difference_update(waiting)

    def _receipt(self, deadline: float, longest: float, name: str) -> dict[str, Any]:
        wait = min(max(deadline - time.monotonic(), FIRST_WAIT), longest)
        answer = self._request(name, receipts="handled", wait=f"{wait:.3f}s")
        try:
            found = answer["Receipts"]["Members"]
            if name not in found:
                return {"State": LEFT}
            return {**found[name], "State": ReceiptState(found[name]["State"])}
        except (KeyError, TypeError, AttributeError, ValueError):
            raise ApiError("the event was fired, but the agent gives no receipts") from None

    def _request(self, name: str, **more: str) -> dict[str, Any]:
        """Fire a member's event, unless the agent has it already."""
        event, ident = self._event, part_id(self._event.id, name)
        filters = {
            "node": filter_for([name]),
            "service": event.service_filter,
            "tag": event.tag_filter,
        }
        query = {key: value for key, value in filters.items() if value} | {"id": ident} | more
        answer = self._client.put(
            f"/v1/event/fire/{segment(event.name)}", query, event.payload
        ).json()
        if not isinstance(answer, dict) or answer.get("ID") != ident:
            raise ApiError(f"this agent is too old for -batch; it has fired the event for {name}")
        if (answer.get("Payload") or "") != base64.b64encode(event.payload).decode():
            self._report.receipts[name] = {"State": NOT_STARTED}
            raise ApiError(f"{name} got another payload under this ID. To fire yours, use a new ID")
        return answer

    def _resuming(self, max_failures: int) -> str:
        """Return the command that goes on, without the token.

        It allows for the known failures: an agent that lacks the earlier events takes them for new.
        """
        context, receipts = self._context, self._report.receipts.values()
        allowed = max(max_failures, sum(one["State"] in _PERMANENT for one in receipts))
        given = [
            pair for pair in context.flags.given if pair[0] not in {"token", "id", "max-failures"}
        ]
        given += [("max-failures", allowed)] if allowed else []
        flags = [f"-{key}" if value is True else f"-{key}={value}" for key, value in given]
        dashes = ["--"] if any(word.startswith("-") for word in context.args) else []
        return shlex.join(
            ["gossip", "event", *flags, f"-id={self._event.id}", *dashes, *context.args]
        )
