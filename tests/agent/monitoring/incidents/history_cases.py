"""A night of five real agents. `test_history_command.py` runs this file in its own network."""

import asyncio
import json
import time
from datetime import datetime

import pytest

from agent.monitoring.incidents.tracker import MIN_GAP
from simulations.cluster.network.nftables import Among, Rule, replace_rules
from simulations.local.wait import eventually
from tests.support.playbook import PATIENCE, stage


def span(entry):
    return [datetime.fromisoformat(entry[key]).timestamp() for key in ("Start", "End")]


async def shows(agent, test):
    """Wait for an entry that passes the test, and return it."""

    async def found():
        entries = (await agent.call("GET", "/v1/agent/history")).json()["Entries"]
        return next(filter(test, entries), None)

    return await eventually(found, within=PATIENCE, every=0.2)


@pytest.mark.timeout(400)
async def test_a_kill_a_partition_and_a_restart_of_the_observer(tmp_path):
    async with stage(tmp_path) as play:
        one, two, three, four, five = play.agents
        await one.call("PUT", "/v1/event/fire/deploy")

        await two.process.kill()
        killed, also = [
            await shows(x, lambda e: e["Members"] == ["web-2"] and e["Incident"])
            for x in (one, three)
        ]
        assert killed["ID"] == also["ID"]
        await play.recover()

        sides = [
            Among(frozenset(x.gossip[0] for x in side))
            for side in ((one, two, three), (four, five))
        ]
        replace_rules([Rule(source=a, target=b) for a, b in (sides, sides[::-1])])
        cut = await shows(one, lambda e: e["Kind"] == "partition")
        await play.recover()
        await shows(one, lambda e: e["ID"] == cut["ID"] and e["End"])

        three.process.pause()  # a second observer, which is stalled while the first restarts
        paused_at = time.time()
        await one.process.kill()
        killed_at = time.time()
        await asyncio.sleep(MIN_GAP + 1)  # the length of the stall
        resumed_at = time.time()
        three.process.resume()
        await one.restart(PATIENCE)

        for agent, text, since in ((one, "not running", killed_at), (three, "stalled", paused_at)):
            gap = await shows(
                agent, lambda e, text=text: text in e["Text"] and span(e)[1] >= resumed_at
            )
            assert since - 60 < span(gap)[0] <= since

        history = json.loads(await play.command("history", "-format=json"))
        before = [
            e for e in history["Entries"] if e["Incident"] and e["End"] and span(e)[0] < paused_at
        ]
        assert [(e["ID"], e["Kind"], e["Members"]) for e in before] == [
            (killed["ID"], "failed", ["web-2"]),
            (cut["ID"], "partition", ["web-4", "web-5"]),
        ]
        assert [event["Name"] for event in history["Events"]] == ["deploy"]
        text = await play.command("history", "-since=1h")
        assert "partition  web-4 and web-5 were cut off from 3 members (returned)\n" in text
        assert "not seen   this agent was not running\n" in text
        assert before[0]["Reason"] in await play.command("explain", "web-2")
