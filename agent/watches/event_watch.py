"""Turns the events of a reader into the runs of a Consul event watch."""

import asyncio
import json
import math
from functools import lru_cache, partial
lazy from collections.abc import Awaitable, Callable

from agent.acl.node_filters import shown_event
from agent.encode import to_utf8
from agent.events.recent import RING_SIZE, event_index
from agent.events.rendering import render_event
from agent.watches.progress import News
from agent.watches.serf_handlers import event_variables
lazy from agent.acl.rights import Rights
lazy from agent.model.watches import Plan
lazy from agent.watches.plan_runner import PlanRunner
lazy from gossip.consul_events import FiredEvent
lazy from gossip.handlers.event_reader import Begin, EventReader
lazy from gossip.handlers.selection import Taken
lazy from gossip.system.tasks import Tasks
lazy from gossip.wire.receipt import Receipt

__all__ = ["watch_events"]

MAX_EVENTS = RING_SIZE
MAX_BYTES = 4 * 1024 * 1024
"""The limits of one run's input."""
RUN_INTERVAL = 0.2
"""Seconds between runs in a steady stream. A run costs far more than one more event in it."""
BURST = 20
"""Runs that may follow each other without that pause, after a quiet time."""


async def watch_events(
    runner: PlanRunner,
    reader: EventReader,
    get_rights: Callable[[], Awaitable[Rights | None]],
    handle: Callable[[News, Begin], Awaitable[Receipt]],
    tasks: Tasks,
) -> None:
    """Run `handle` at once, after each edit and for new events, until cancelled.

    `get_rights` is asked before each run, because the token may have changed. It returns None without ACLs.
    """
    index = event_index(())
    tried: Plan | None = None
    clock, next_at = asyncio.get_running_loop().time, -math.inf

    async def run(events: list[Taken], parts: list[bytes], missed: int, begin: Begin) -> Receipt:
        data, variables = (
            b"[%b]\n" % b",".join(parts),
            event_variables(events[-1] if events else None),
        )
        names = tuple({one.event.name: None for one in events})
        return await handle(News(index, None, data, missed, variables, names), begin)

    async def follow() -> None:
        nonlocal index, tried, next_at  # they outlast a restart, which must cause no run
        reader.recover()
        while True:
            plan = runner.plan
            rights = await get_rights()
            shows = partial(_may_read, rights)
            if plan is not runner.plan:
                continue
            reader.wake.clear()
            if reader.to_repeat is None:
                events, parts = await _next_run(
                    reader, rights, may_skip=all(map(shows, plan.latest))
                )
            else:
                events = [taken for taken in reader.to_repeat if shows(taken.event.name)]
                parts = [_json(shown_event(taken.event, rights)) for taken in events]
            if events:
                index = event_index([events[-1].event])
            if events or plan is not tried or (plan.idempotent and reader.missed):
                tried = plan
                next_at = max(next_at, clock() - BURST * RUN_INTERVAL) + RUN_INTERVAL
                await reader.run(events, partial(run, events, parts))
                if len(events) == MAX_EVENTS:  # more are waiting
                    next_at -= RUN_INTERVAL
                await asyncio.sleep(next_at - clock())
            else:
                reader.save_progress()
                runner.note_idle()
                await reader.wake.wait()

    await tasks.repeat("a watch", follow)


def _may_read(rights: Rights | None, name: str) -> bool:
    return rights is None or rights.reads("event", name)


async def _next_run(
    reader: EventReader, rights: Rights | None, *, may_skip: bool
) -> tuple[list[Taken], list[bytes]]:
    """Take the events of one run. Return them, and the JSON of each.

    Events that the token may not read get no run, so they must not count as superseded.
    """
    events: list[Taken] = []
    parts: list[bytes] = []
    size, end = len(b"[\n"), reader.end
    while len(events) < MAX_EVENTS and (
        taken := await reader.take(end, past_losses=not events, may_skip=may_skip)
    ):
        if _may_read(rights, taken.event.name):
            part = _json(shown_event(taken.event, rights))
            size += len(part) + 1
            if size > MAX_BYTES and events:
                reader.undo_take(taken)
                break
            events.append(taken)
            parts.append(part)
    return events, parts


@lru_cache(maxsize=2)  # all watches get a new event at once, and it may be large
def _json(event: FiredEvent) -> bytes:
    """Encode an event. As in the list, invalid UTF-8 becomes the replacement character."""
    text = json.dumps(render_event(event), ensure_ascii=False, separators=(",", ":"))
    return to_utf8(text)
