"""A batch has a paused member, in a pool with a `silence_grace`. In virtual time."""

import asyncio
from unittest.mock import patch

import pytest

from tests.agent.released.machines import GRACE, WEB, new_machines

pytestmark = pytest.mark.slow


@pytest.fixture
def machines():
    with new_machines() as made:
        made.start("ci", **GRACE)
        for name in ("w1", "w2", "w3"):
            made.start(name, join="ci", **WEB, **GRACE)
        made.wait(5)
        made.pause("w2")
        yield made
        made.resume("w2")


def roll_out(machines, flags, handler_seconds):
    async def handle(*args, **options):
        await asyncio.sleep(handler_seconds)
        return await machines.handle(*args, **options)

    command = f"event -where=app=web -batch=2 -max-failures=1 {flags} deploy v2"
    with patch("agent.watches.script.run_program", handle):
        return machines.gossip("ci", command, status=2)


@pytest.mark.parametrize(
    ("flags", "seconds"), [("-healthy=1s -wait=5s", 0), ("-healthy=10s", 8), ("-wait=5s", 3)]
)
def test_a_silent_member_does_not_fail_a_healthy_one(machines, flags, seconds):
    output = roll_out(machines, flags, seconds)

    assert ("2 handled" in output, "1 silent" in output) == (True, True), output
    assert sorted(machines.ran) == ["w1", "w3"]


@pytest.mark.parametrize(("state", "seconds"), [("unhealthy", 0), ("running", 100)])
def test_a_sick_or_stuck_member_still_stops_the_rollout(machines, state, seconds):
    machines.put("w1", "/v1/agent/check/register", {"Name": "app", "TTL": "1h"})
    began = machines.fleet.now

    output = roll_out(machines, "-healthy=1s -wait=5s", seconds)

    assert (f"1 {state}" in output, "1 not started" in output) == (True, True), output
    assert machines.fleet.now - began < 40
