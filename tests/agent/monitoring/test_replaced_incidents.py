"""The incident of a container that returns under a new name ends after five minutes."""

import asyncio

import pytest

from agent.monitoring.metrics.replaced import REPLACED_AFTER
from tests.agent.monitoring.notified_site import notified_site

pytestmark = [pytest.mark.virtual_time, pytest.mark.slow]

WEB = "-tag=app=web"


@pytest.fixture
async def site(tmp_path, monkeypatch):
    async with notified_site(tmp_path, monkeypatch, "abc", WEB, "-expect-back=1m") as site:
        yield site


async def replace_c(site, tag=WEB):
    await site.kill("c")
    await asyncio.sleep(20)
    await site.start("c", tag, name="c2")


async def test_a_successor_closes_the_incident_and_no_later_agent_opens_it_again(site):
    await replace_c(site)
    assert await site.told(REPLACED_AFTER - 30) == ["open c"]
    assert await site.told(60) == ["open c", "resolved c"]

    await site.kill("a")
    await site.start("a", WEB)
    await site.start("d")

    assert await site.told() == ["open c", "resolved c"]
    end = site.chat.bodies[-1]
    assert end["ending"] == "removed"
    assert end["text"].startswith("Closed in dc1: c was replaced after 5 m ")
    assert (site.manager.pages, site.manager.firing()) == (["c"], [])
    assert [one["Text"] for one in await site.history("a")] == ["c: its process ended (replaced)"]


async def test_a_successor_with_other_tags_closes_nothing(site):
    await replace_c(site, "-tag=app=db")

    assert await site.told(2 * REPLACED_AFTER) == ["open c"]
    assert len(site.manager.firing()) == 1


async def test_a_successor_closes_the_incident_of_a_missing_member(site):
    await site.on("c", site.agents["c"].promise_return())
    await site.on("c", site.agents["c"].agent.leave())
    await replace_c(site)

    assert await site.told(2 * REPLACED_AFTER) == ["open c", "resolved c"]
    assert {one["kind"] for one in site.chat.bodies} == {"missing"}
    assert site.manager.firing() == []
    for host in "ab":
        assert [one["Text"] for one in await site.history(host)] == ["c was missing (replaced)"]


async def test_a_group_ends_when_its_last_member_is_replaced(site):
    for host in "defghi":
        await site.start(host, WEB)
    await asyncio.sleep(20)
    await site.kill(*"cdef")
    await asyncio.sleep(30)
    for host in "def":
        await site.start(host, WEB)
    await site.start("c", WEB, name="c2")

    told = await site.told(REPLACED_AFTER + 60)
    end = site.chat.bodies[told.index("resolved c d e f")]
    assert ", and c was replaced after 5 m " in end["text"]
    assert site.manager.firing() == []
