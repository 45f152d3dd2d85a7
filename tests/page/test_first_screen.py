"""What the page shows first, and what it says before its lists have loaded."""

import asyncio

import pytest

from tests.support.browser import OVERFLOWS, expect, shows
from tests.support.staged_pool import staged

pytestmark = [pytest.mark.system, pytest.mark.asyncio(loop_scope="module")]


@pytest.mark.parametrize("width", [390, 1280])
async def test_the_members_come_first_and_bury_nothing(page, width):
    async with staged(200) as pool:
        pool.change("web-150", "failed")
        await page.set_viewport_size({"width": width, "height": 900})
        await page.goto(pool.url)
        await shows(page, "#data > :first-child #rows tr:first-child", "web-150")
        await expect(page.locator("#runs")).to_be_in_viewport()
        assert not await page.evaluate(OVERFLOWS)
        for _ in range(30):
            await page.keyboard.press("j")
        await expect(page.locator("#rows :focus")).to_be_in_viewport()


@pytest.mark.parametrize(
    ("status", "feed", "events", "history"),
    [
        (200, "Nothing has changed yet.", "none yet", "The journal has no change"),
        (403, "Cannot load earlier changes.", "cannot be loaded", "Cannot load more"),
    ],
)
async def test_only_a_list_that_has_loaded_is_called_empty(page, status, feed, events, history):
    released = asyncio.Event()

    async def answer(route):
        await released.wait()
        await route.fulfill(status=status, json=[])

    async with staged(2) as pool:
        for path in ("agent/changes", "event/list", "members/gone/history"):
            await page.route(f"**/{path}*", answer)
        await page.route("**/explain*", lambda route: route.fulfill(status=404))
        await page.goto(f"{pool.url}?member=gone")
        await shows(page, "#events-summary", "loading")
        await shows(page, "#history", "Loading")
        await expect(page.locator("#feed:empty")).to_have_attribute("data-empty", "Loading")

        released.set()
        await shows(page, "#events-summary", events)
        await shows(page, "#history", history)
        await expect(page.locator("#feed:empty")).to_have_attribute("data-empty", feed)


async def test_a_warning_is_shown_as_text_under_a_green_headline(page):
    async with staged(2) as pool:
        pool.overview["Warnings"] = ["<img src=x> Run `gossip keyring -rotate - <key` now."]
        await page.goto(pool.url)
        await shows(page, "#verdict.alive #warnings", "Warning: <img src=x> Run")
        await shows(page, "#warnings code", "gossip keyring -rotate - <key")
