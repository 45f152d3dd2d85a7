"""Reboots that share an entry of the history keep their own lengths."""

import asyncio
from datetime import datetime

import pytest

from agent.cli import main
from agent.monitoring.incidents.entry import Entry
from agent.monitoring.incidents.incident import Kind
from tests.support.invented import invented

pytestmark = pytest.mark.slow


async def restart_in_history(pool, query=""):
    entries = (await pool.get("c", f"history{query}"))["Entries"]
    (entry,) = (one for one in entries if one["Kind"] == "restarted")
    start, end = (datetime.fromisoformat(entry[key]) for key in ("Start", "End"))
    return entry["Text"], (end - start).total_seconds()


def test_each_member_has_its_own_length_also_after_a_restart_of_the_observer(play):
    async def story(pool, fleet):
        for name, seconds in (("b", 45), ("a", 15)):
            await fleet.stop(name)
            await asyncio.sleep(seconds)
            await fleet.start(name)
            await asyncio.sleep(60)
        for _ in range(2):
            _, a = await restart_in_history(pool, "?member=a")
            _, b = await restart_in_history(pool, "?member=b")
            text, _ = await restart_in_history(pool)
            assert (a, b) == pytest.approx((15, 45), abs=5)
            assert text == f"a and b left and came back, after {a:.0f} s and {b:.0f} s"
            await fleet.stop("c")
            await fleet.start("c")

    play(story)


async def test_a_length_that_an_earlier_release_did_not_keep_is_a_dash(capsys):
    async with invented() as (agent, _):
        now = agent.monitor.incidents.now()
        entry = Entry("id", Kind.RESTARTED, "lan", now - 90, now, {"a": now - 60, "b": now})
        agent.monitor.incidents.ledger.put(entry)
        await asyncio.to_thread(
            main, ["history", "-member=a", f"-http-addr=127.0.0.1:{agent.port}"]
        )
    assert " - restarted a left and came back" in " ".join(capsys.readouterr().out.split())
