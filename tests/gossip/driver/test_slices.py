"""The driver lets packets pass between the slices of an exchange, but never starves it."""

import asyncio
from types import SimpleNamespace

import pytest

from gossip.driver.streams import Streams
from gossip.system.zones import Zones

pytestmark = pytest.mark.both_loops


@pytest.mark.parametrize(("seconds_per_round", "expected"), [(0.001, 3), (0.1, 1)])
async def test_a_slice_waits_for_more_rounds_only_if_they_are_short(seconds_per_round, expected):
    rounds = 0
    slices = []
    streams = Streams(lambda: rounds * seconds_per_round, lambda _: None, lambda: None, Zones())
    working = asyncio.create_task(streams._work(SimpleNamespace(work=slices.append)))  # noqa: SLF001
    await asyncio.sleep(0)

    while not working.done():
        rounds += 1
        await asyncio.sleep(0)

    assert slices == [expected * seconds_per_round]
