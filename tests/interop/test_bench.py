"""Runs the benchmarks against genuine Serf and Consul, and checks their known figures."""

import argparse
import asyncio
import json
import sys
from typing import Any

import pytest

from simulations.bench.delivery import figures
from simulations.bench.http import FULL
from simulations.bench.peers import parse_with
from tests import ROOT
from tests.support.prerequisites import require_namespaces

pytestmark = pytest.mark.interop


async def run(bench: str, *arguments: str) -> dict[str, dict[str, Any]]:
    """The rows of a bench's report, by figure and quantity."""
    command = [sys.executable, "-m", f"simulations.bench.{bench}", "-format", "json", *arguments]
    child = await asyncio.create_subprocess_exec(
        *command, cwd=ROOT, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE
    )
    try:
        async with asyncio.timeout(110):
            output, errors = await child.communicate()
    finally:
        if child.returncode is None:
            child.kill()
            await child.wait()
    assert child.returncode == 0, errors.decode()
    rows = json.loads(output)["figures"]
    return {f"{row['figure']}.{row['quantity']}": row for row in rows}


async def compare(*arguments: str) -> dict[str, Any]:
    return {name: row["median"] for name, row in (await run("peers", *arguments)).items()}


async def test_a_genuine_pool_starts_and_joins_within_serfs_known_bounds(
    genuine_serf: str,
) -> None:
    medians = await compare("-n", "4", "-systems", "serf", "-figures", "start,join", "-trials", "1")

    assert 0 < medians["start.start"]["serf"] < 5
    assert medians["join.holes"]["serf"] == 0
    assert 0 < medians["join.complete"]["serf"] < 5


async def test_consuls_http_is_measured_beside_ours_and_goals_are_judged(
    genuine_consul: str,
) -> None:
    tiny = ("-nodes", "4", "-services", "5", "-rounds", "1", "-seconds", "0.05", "-waiters", "20")
    rows = await run("http", "-cases", "members,wake-health,full", *tiny)

    assert all(row["median"]["consul"] > 0 for row in rows.values())
    assert set(rows["members.core"]["ratio"]) == {"agent/consul"}
    judged = {name for name, row in rows.items() if row["verdict"]}
    assert judged == {"members.core", "wake-health.p99", "fill.cold"} | {
        f"full.{endpoint}" for endpoint in FULL
    }


@pytest.mark.parametrize("figure", figures())
async def test_every_figure_of_events_is_measured(figure: str) -> None:
    require_namespaces()  # to count packets
    tiny = ("-n", "3", "-seconds", "0.2", "-missed", "20", "-log-size", "4096")
    rows = await run("events", "-systems", "agent", "-figures", figure, *tiny)

    declared = [f"{figure}.{one.key}" for one in figures()[figure].quantities]
    assert [name for name, row in rows.items() if row["median"]["agent"] is not None] == declared


def test_events_has_all_its_figures_by_default() -> None:
    assert parse_with(argparse.ArgumentParser(), figures(), []).figures == list(figures())


async def test_consuls_dns_is_measured_beside_ours(genuine_consul: str) -> None:
    tiny = ("-nodes", "4", "-rounds", "1", "-seconds", "0.05")
    rows = await run("dns", "-cases", "server,client-many", *tiny)

    assert all(min(row["median"].values()) > 0 for row in rows.values())
    assert {name for name, row in rows.items() if row["verdict"]} == {"server.core"}
