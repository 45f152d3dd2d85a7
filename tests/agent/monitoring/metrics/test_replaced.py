"""The gauges omit a dead member whose place another has taken. Whole agents, in virtual time."""

import asyncio

import pytest

from agent.monitoring.metrics.replaced import REPLACED_AFTER
from gossip.wire.failures import Failure
from tests.support.scraped_pool import scraped_pool

pytestmark = [pytest.mark.virtual_time, pytest.mark.slow]

WEB = "-tag=app=web"
FAILED, MISSING = "gossip_failed_members", "gossip_missing_members"


@pytest.fixture
async def pool(tmp_path):
    async with scraped_pool(tmp_path, "ab") as pool:
        await pool.start("c", WEB, "-expect-back=1m", name="web-1")
        await asyncio.sleep(5)
        yield pool


async def test_the_history_in_the_docstring(pool):
    await pool.kill("c")
    await asyncio.sleep(30)
    await pool.start("c", WEB, name="web-2")
    await asyncio.sleep(REPLACED_AFTER - 60)
    assert await pool.named("a", FAILED) == {"web-1"}
    await asyncio.sleep(60)
    assert await pool.named("a", FAILED) == set()

    await pool.kill("c")
    await asyncio.sleep(REPLACED_AFTER + 30)
    assert await pool.named("a", FAILED) == {"web-2"}

    await pool.kill("a")
    await pool.start("a")
    await asyncio.sleep(60)
    assert await pool.named("a", FAILED) == {"web-2"}

    await pool.request("a", "PUT", "/v1/agent/force-leave/web-1")
    await asyncio.sleep(5)
    assert await pool.named("a", FAILED) == {"web-2"}


@pytest.mark.parametrize(
    ("host", "flags"),
    [
        pytest.param("c", ["-tag=app=db"], id="other tags"),
        pytest.param("c", [WEB, "-serf-lan-port=9301"], id="another port"),
        pytest.param("d", [WEB], id="another address"),
    ],
)
async def test_a_different_member_replaces_nobody(pool, host, flags):
    await pool.kill("c")
    await pool.start(host, *flags, name="other")
    await asyncio.sleep(REPLACED_AFTER + 60)

    assert await pool.named("a", FAILED) == {"web-1"}


async def test_a_successor_that_has_left_counts_also_at_agents_that_start_later(pool):
    await pool.kill("c")
    await asyncio.sleep(30)
    await pool.start("c", WEB, name="web-2")
    await asyncio.sleep(REPLACED_AFTER)
    await pool.terminate("c")
    await asyncio.sleep(5)

    await pool.kill("a")
    await pool.start("a")
    await pool.start("d")
    await asyncio.sleep(60)

    for host in "abd":
        assert "web-1" in {one["Name"] for one in await pool.get(host, "/v1/agent/members")}
        assert await pool.named(host, FAILED) == set()


@pytest.mark.parametrize("items", [pytest.param(10, id="addresses"), pytest.param(9, id="0.9.9")])
async def test_a_newcomer_tells_missing_members_with_equal_tags_apart(pool, monkeypatch, items):
    row = Failure.row
    monkeypatch.setattr(Failure, "row", lambda failure: row(failure)[:items])
    await pool.start("d", WEB, "-expect-back=1m", name="web-2")
    await asyncio.sleep(5)
    for host in "cd":
        await pool.terminate(host)
        await asyncio.sleep(30)

    await pool.start("e")
    await asyncio.sleep(REPLACED_AFTER + 60)

    assert await pool.named("e", MISSING) == {"web-1", "web-2"}


async def test_a_missing_member_can_be_replaced_too(pool):
    await pool.terminate("c")
    await pool.start("c", WEB, name="web-2")
    await asyncio.sleep(90)
    assert await pool.named("a", MISSING) == {"web-1"}

    await asyncio.sleep(REPLACED_AFTER)
    assert await pool.named("a", MISSING) == set()
