"""The figures of outages run on machines, and count only failures that are false."""

import asyncio
import json
import math
import subprocess
import sys
import time
from types import SimpleNamespace

import pytest

from simulations.bench.figures.outage import false_failures, time_events
from simulations.bench.lab import Lab, Pool
from simulations.bench.news import Kind, News, NewsFeed, log_news
from tests.support.prerequisites import require_machines


def test_only_new_failures_within_a_side_are_false():
    side = [SimpleNamespace(name=name, news=NewsFeed(log_news)) for name in "ab"]
    for news in (
        News(1, Kind.FAILED, "b"),
        News(3, Kind.FAILED, "beyond-the-cut"),
        News(3, Kind.SUSPECTED, "b"),
        News(4, Kind.FAILED, "b"),
    ):
        side[0].news.add(news)

    assert false_failures(side, since=2) == 1


@pytest.mark.system
def test_a_machine_without_power_is_announced_only_after_the_suspicion():
    require_machines()
    flags = ["-n=3", "-trials=1", "-figures=power", "-systems=agent", "-format=json"]

    output = subprocess.check_output([sys.executable, "-m", "simulations.bench.peers", *flags])

    first, everybody = (row["median"]["agent"] for row in json.loads(output)["figures"])
    assert everybody >= first > 3.5  # an early verdict can come after 2.1 s


@pytest.mark.virtual_time
@pytest.mark.parametrize(("delay", "slowest"), [(90, 90), (1000, math.inf)])
async def test_an_event_takes_until_the_last_survivor_has_it(delay, slowest):
    loop, began, fired = asyncio.get_running_loop(), time.monotonic(), []

    def arrive(survivor, name):
        survivor.news.add(News(time.monotonic(), Kind.EVENT, name))

    async def fire(name, _payload):
        fired.append(time.monotonic() - began)
        loop.call_later(1, arrive, survivors[0], name)
        loop.call_later(delay if len(fired) == 3 else 2, arrive, survivors[1], name)

    survivors = [SimpleNamespace(fire=fire, news=NewsFeed(log_news)) for _ in range(2)]
    pool = Pool(Lab(size=10, seconds=14, trials=1, say=print, traffic=None), "agent", survivors)

    samples = await time_events(pool, survivors)

    assert fired == pytest.approx([0, 2, 4, 6, 8, 10, 12, 14])
    assert samples["all"] == pytest.approx([2, 2, slowest, 2, 2, 2, 2, 2])
    assert samples["slowest"] == pytest.approx([slowest])


@pytest.mark.system
def test_the_events_after_a_blackout_are_seen_at_the_survivors():
    require_machines()
    flags = ["-n=3", "-seconds=1", "-figures=blackout", "-systems=agent", "-format=json"]

    output = subprocess.check_output([sys.executable, "-m", "simulations.bench.peers", *flags])

    times, slowest = (row["samples"]["agent"] for row in json.loads(output)["figures"])
    assert len(times) == 8
    assert None not in times
    assert slowest == [max(times)]
