"""``gossip history``, and the whole path on real agents."""

import asyncio
import re

import pytest

from agent.cli import main
from agent.commands.support.moments import length_of
from tests.support.invented import invented
from tests.support.own_network import run_in_own_network


@pytest.mark.system
@pytest.mark.timeout(450)
def test_a_kill_a_partition_and_a_restart_on_real_agents():
    run_in_own_network("router", "tests/agent/monitoring/incidents/history_cases.py", within=420)


async def test_names_stay_text_and_a_wrong_duration_is_explained(capsys):
    async with invented("a\x1b[2J\nb") as (agent, _):
        await agent.monitor.incidents.start()
        argv = ["history", f"-http-addr=127.0.0.1:{agent.port}"]
        assert await asyncio.to_thread(main, [*argv, "-since=7d"]) == 0
        assert re.search(r"\d +0 s +joined +a\\x1b\[2J\\nb joined\n", capsys.readouterr().out)
        assert await asyncio.to_thread(main, [*argv, "-since=week"]) == 1
        assert "such as 90m, 12h or 7d" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("end", "text"),
    [("01T00:00:26", "26 s"), ("01T00:04:10", "4 m 10 s"), ("03T05:00:00", "2 d 5 h")],
)
def test_a_length_has_two_units_at_most(end, text):
    assert length_of({"Start": "2026-01-01T00:00:00Z", "End": f"2026-01-{end}Z"}) == text
