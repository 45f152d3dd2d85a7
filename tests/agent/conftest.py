"""Real agents on loopback."""

lazy from collections.abc import AsyncIterator

import pytest

from tests.support.agents import TestAgent, eventually, running
from tests.support.forwarding import SERVER, no_sync

__all__ = ["leader", "no_sync", "one"]


@pytest.fixture
async def leader() -> AsyncIterator[TestAgent]:
    """A server that keeps the catalog of its datacenter, and is in it."""
    async with running("lead", bootstrap=True, **SERVER) as agent:
        await eventually(lambda: agent.store.catalog.instances("consul"))
        yield agent


@pytest.fixture
async def one() -> AsyncIterator[TestAgent]:
    async with running() as agent:
        yield agent
