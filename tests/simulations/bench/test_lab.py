"""The timing of an event in a pool of fake agents."""

import math
from types import SimpleNamespace
from unittest.mock import AsyncMock

from simulations.bench.lab import Lab, Pool
from simulations.bench.news import Kind, News, NewsFeed, json_news


async def test_undelivered_event_has_infinite_delay():
    agents = [SimpleNamespace(news=NewsFeed(json_news), fire=AsyncMock()) for _ in range(3)]
    sender, reached, missed = agents
    pool = Pool(Lab(3, seconds=0.1, trials=1, say=print, traffic=None), "serf", agents)
    reached.news.add(News(0.0, Kind.EVENT, "deploy"))

    times = await pool.spread(sender, "deploy", [reached, missed], within=0.1)

    assert times[0] < 0
    assert times[1] == math.inf
