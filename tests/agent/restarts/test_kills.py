"""A real process, killed at random instants and started again with its files."""

import os
lazy from pathlib import Path

import pytest

from gossip import Cluster, Config
from tests.agent.restarts.cycles import Life, Report, Seen, check_life, run_cycles
from tests.agent.restarts.feed import check_feed, kill_agent

pytestmark = pytest.mark.slow

CYCLES = int(os.environ.get("RESTART_CYCLES", "20"))
"""``python -m tests.agent.restarts -cycles 1000`` makes more of them."""


async def test_r37_g18_kills_never_redeliver_persisted_events_or_corrupt_the_snapshot(
    tmp_path: Path,
) -> None:
    report = await run_cycles(CYCLES, tmp_path)

    assert report.wrong == []
    assert report.cycles == CYCLES
    assert report.events > 5 * CYCLES, "it showed something"
    assert report.worst_rejoin <= 35


async def test_a_killed_agent_loses_repeats_and_reorders_no_event(tmp_path: Path) -> None:
    report = await kill_agent(6, tmp_path, seed=1)

    assert report.wrong == []
    assert all(report.accepted.values()), "both senders fired"


def test_feed_check_detects_notices_losses_repeats_and_disorder() -> None:
    a, b = (
        {"Kind": "event", "Name": name, "Run": "r", "Seq": seq} for seq, name in enumerate("ab", 1)
    )

    assert check_feed([a, b], "ab") == []
    assert "a notice" in check_feed([{"Kind": "gap"}, a, b], "ab")[0]
    assert "missing" in check_feed([a], "ab")[0]
    assert "repeated" in check_feed([a, b, b | {"Run": None}], "ab")[0]
    assert "follows" in check_feed([b, a], "ab")[0]


def test_check_detects_redelivered_events() -> None:
    report = Report()
    check_life(report, 3, Life(True, [(8, "a"), (8, "b")]), written=7)
    assert report.wrong == []
    check_life(report, 3, Life(True, [(7, "a")]), written=7)
    check_life(report, 4, Life(True, [(9, "a"), (9, "a")]), written=7)
    assert ["was written before" in line for line in report.wrong] == [True, False]
    assert ["twice in one life" in line for line in report.wrong] == [False, True]


async def test_a_time_used_twice_is_found() -> None:
    async with Cluster(Config.local("me", bind="127.0.0.1", port=0)) as cluster:
        seen = Seen(cluster)
        seen.add(4, "victim-a")
        seen.add(4, "victim-a")
        assert seen.wrong == []
        seen.add(4, "victim-b")
        assert seen.wrong == ["time 4 was used for victim-a and for victim-b"]
