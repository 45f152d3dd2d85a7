"""The pause between two rounds of shared work."""

import asyncio

import pytest

from agent.store.regroup import Regroup

FOREVER = 1e6


async def test_a_pause_ends_when_the_expected_requests_have_arrived(monkeypatch):
    monkeypatch.setattr("agent.store.regroup.MAX_PAUSE", FOREVER)
    regroup = Regroup()
    regroup.arrive()  # before the pause, so it does not count
    pause = asyncio.create_task(regroup.pause(3, FOREVER))
    for _ in range(3):
        await asyncio.sleep(0)
        assert not pause.done()
        regroup.arrive()
    await pause


@pytest.mark.parametrize(
    ("expected", "round_seconds", "limit"),
    [(1, FOREVER, FOREVER), (2, 0, FOREVER), (2, FOREVER, 0)],
)
async def test_a_pause_ends_although_no_client_returns(expected, round_seconds, limit, monkeypatch):
    monkeypatch.setattr("agent.store.regroup.MAX_PAUSE", limit)
    await asyncio.wait_for(Regroup().pause(expected, round_seconds), 30)
