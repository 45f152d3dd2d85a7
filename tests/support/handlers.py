"""Runs handlers of events and queries beside an agent of `tests.support.agents`."""

import asyncio
from contextlib import asynccontextmanager
from typing import Any
lazy from collections.abc import AsyncIterator

from agent.decode import Body
from agent.model.watches import event_handler_plans, watch_definition
from agent.watches.watcher import Watches
from gossip import QueryAnswer
lazy from agent.model.watches import Plan
lazy from tests.support.agents import TestAgent

__all__ = ["answers", "handling", "query_watch"]


@asynccontextmanager
async def handling(one: TestAgent, *plans: Plan | str) -> AsyncIterator[Watches]:
    """Run an agent's watches with these plans or Serf handler entries."""
    watches = Watches(one.http.ask, one.agent.cluster, one.agent.config.events_dir)
    one.monitor.watches = watches
    await watches.open()
    watches.follow(
        [
            found
            for plan in plans
            for found in (event_handler_plans(plan) if isinstance(plan, str) else [plan])
        ]
    )
    await asyncio.sleep(0)  # their tasks have begun
    try:
        yield watches
    finally:
        watches.hurry()
        await watches.close()


def query_watch(**keys: Any) -> Plan:
    return watch_definition(Body({"type": "query"} | keys))


async def answers(one: TestAgent, name: str, payload: bytes = b"", count: int = 1) -> list[bytes]:
    """Collect the first responses to a query."""
    async with asyncio.timeout(10), one.agent.cluster.query(name, payload, timeout=10) as replies:
        got = [await anext(replies) for _ in range(count)]
    return [reply.payload for reply in got if isinstance(reply, QueryAnswer)]
