"""A selection's parts are the same in every release, since a retry depends on them."""

import random
import re
from itertools import takewhile

import pytest

from agent.delivery import parts, selection
from agent.delivery.parts import filter_for, name_order, node_filters
from gossip.patterns import cost_of
from tests.support.counted_work import calls_of
from tests.support.firing import fire
from tests.support.invented import invented

pytestmark = pytest.mark.slow


def common_start(names):
    columns = takewhile(lambda column: len(set(column)) == 1, zip(*names, strict=False))
    return "".join(column[0] for column in columns)


def plain_filter(names):
    """Build a filter of several names by its definition."""

    def quoted(text):
        return re.sub(r"[\\.+*?()|\[\]{}^$]", r"\\\g<0>", text)

    start = common_start(names)
    end = common_start([name[len(start) :][::-1] for name in names])[::-1]
    middles = "|".join(quoted(name[len(start) : len(name) - len(end)]) for name in names)
    return f"^{quoted(start)}(?:{middles}){quoted(end)}$"


def test_a_filter_has_the_common_start_and_end_once_and_quotes_each_name():
    dice = random.Random(1)
    for _ in range(300):
        letters = dice.choice(["ab", "a.", "ab.|$^\\(-é[]{}+*?)"])
        start, end, *middles = (
            "".join(dice.choices(letters, k=dice.randrange(4))) for _ in range(6)
        )
        names = [start + middle + end for middle in middles]

        assert filter_for(names) == plain_filter(names)


def test_names_are_split_in_the_order_of_their_numbers():
    names = sorted((f"web-{number}.dc" for number in range(12, 0, -1)), key=name_order)

    assert list(node_filters(names, 27)) == [
        r"^web-(?:1|2|3|4|5|6|7)\.dc$",
        r"^web-(?:8|9|10|11|12)\.dc$",
    ]


async def test_a_filter_does_not_quote_name_by_name():
    names = [f"web-{number}.rack-{number}" for number in range(100)]

    async def build():
        filter_for(names)

    assert await calls_of(build) < 2 * len(names)


async def test_a_fire_sorts_its_names_and_searches_for_their_filters_once(monkeypatch):
    searches, keys = [], []
    monkeypatch.setattr(
        selection, "node_filters", lambda *args: searches.append(args) or parts.node_filters(*args)
    )
    monkeypatch.setattr(selection, "name_order", lambda name: keys.append(name) or name_order(name))
    async with invented() as (agent, others):
        others.join(*(f"web-{number}" for number in range(300)), tags={"app": "web", "vsn": "2"})
        await fire(agent, "deploy?where=app=web")

    assert (len(searches), len(keys)) == (1, 300)


async def test_the_parts_wait_for_the_disk_together_before_the_answer(monkeypatch):
    async with invented() as (agent, others):
        others.join(*(f"web-{number}" for number in range(500)), tags={"app": "web", "vsn": "2"})
        cluster, logged_at_waits = agent.agent.cluster, []
        stored = cluster.firing.stored

        async def noting():
            logged_at_waits.append(cluster.feed.appended)
            await stored()

        monkeypatch.setattr(cluster.firing, "stored", noting)
        await fire(agent, "deploy?where=app=web")

        assert cluster.feed.appended > 4
        assert logged_at_waits == [1, cluster.feed.appended]


async def test_the_cost_of_a_filter_is_estimated_without_a_step_per_character():
    async def estimate():
        assert cost_of("^web-(?:" + "1|" * 150 + "2)x{3}$") == 50 + 313 + 313 * 313 // 300

    assert await calls_of(estimate) < 100
