"""What an agent says about the other members after its own restart."""

import asyncio
import json

import pytest

from tests.support.agents import running

pytestmark = pytest.mark.slow


async def get(fleet, target):
    return json.loads((await fleet.request("a", "GET", f"/v1/agent/{target}"))[1])


def test_the_headline_keeps_the_cause_of_a_member_that_is_still_down(play):
    async def story(_pool, fleet):
        await fleet.kill("c")
        await asyncio.sleep(30)
        await fleet.kill("a")
        await fleet.start("a")
        await asyncio.sleep(2)

        assert "c failed: its process ended" in (await get(fleet, "overview"))["Reason"]

    play(story)


@pytest.mark.parametrize("up_for", [40, 600], ids=["first failure listed", "first failure reaped"])
def test_a_member_that_returned_and_failed_again_meanwhile_has_two_outages(play, up_for):
    async def story(_pool, fleet):
        await fleet.kill("c")
        await asyncio.sleep(60)
        await fleet.kill("a")
        await fleet.start("c")
        await asyncio.sleep(up_for)
        await fleet.kill("c")
        await asyncio.sleep(30)
        await fleet.start("a")
        await asyncio.sleep(100)

        entries = (await get(fleet, "history"))["Entries"]
        spans = [span for one in entries if one["Kind"] == "failed" for span in one["Spans"]]
        first, second = sorted(spans, key=lambda span: span["Start"])
        assert (first["Member"], first["EndSeen"]) == ("c", False)
        assert (second["Member"], second["End"]) == ("c", None)
        assert first["End"] <= second["Start"]

    play(story)


def test_only_a_newcomer_joins(play):
    async def story(_pool, fleet):
        await fleet.kill("a")
        await fleet.start("a")
        await asyncio.sleep(10)
        await fleet.stop("c", for_good=True)
        await fleet.force_leave("c", at="a", prune=True)
        await asyncio.sleep(70)
        await fleet.start("c")
        await asyncio.sleep(5)

        changes = [one for one in await get(fleet, "changes") if one["Before"] == "none"]
        assert sorted((one["Member"], one["FirstSight"]) for one in changes) == [
            ("a", False),
            ("b", True),
            ("c", False),
            ("c", True),
        ]

    play(story)


@pytest.mark.virtual_time
async def test_an_agent_without_a_past_does_not_date_the_members_that_it_finds():
    async with running("old") as old, running("older") as older, running("new") as new:
        await old.agent.join(older.gossip)
        await asyncio.sleep(30)  # until their joins are no longer gossiped
        await new.agent.join(old.gossip)
        changes = (await new.get("/v1/agent/changes")).json

    assert sorted(one["Member"] for one in changes if one["FirstSight"]) == ["old", "older"]
