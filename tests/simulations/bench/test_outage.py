"""The figures of outages run on machines, and count only failures that are false."""

import json
import subprocess
import sys
from types import SimpleNamespace

import pytest

from simulations.bench.figures.outage import false_failures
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
