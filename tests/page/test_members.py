"""The table of members: names, notes and roles, at each width."""

import pytest

from tests.page.steps import activate
from tests.support.browser import OVERFLOWS, counts, expect, shows
from tests.support.staged_pool import ago, staged

pytestmark = [pytest.mark.system, pytest.mark.asyncio(loop_scope="module")]

SERVER_TAGS = {"role": "consul", "port": "8300"}
WIDTHS = (320, 360, 576, 577, 960, 961, 1024, 1366, 1920)  # the layout changes at 576 and 960
CUT_OFF = """selector => [...document.querySelectorAll(selector)].filter((element) => {
    const range = document.createRange();
    range.selectNodeContents(element);
    const text = range.getBoundingClientRect();
    for (let outer = element; outer; outer = outer.parentElement) {
        const box = outer.getBoundingClientRect();
        const clips = outer.matches("tr") || getComputedStyle(outer).overflow !== "visible";
        if (clips && (text.right > box.right + 1 || text.bottom > box.bottom + 1)) return true;
    }
    return !text.width;
}).map((element) => element.textContent)"""


def row(name):
    return f'#rows tr:has([value="{name}"])'


def announce_restart(pool, name, *, is_late=False):
    pool.change(name, "failed", "web-0", Planned=True)
    pool.overview["Expected"] = [{"Name": name, "Due": ago(-90_000), "Late": is_late}]
    pool.send("overview", pool.overview)


async def test_no_name_note_or_verdict_is_cut_off_at_any_width(page):
    name = "ip-10-120-100-200.eu-central-1.compute.internal"
    reason = "some members have failed, or cannot confirm what they ran"
    answer = {"Complete": False, "Reason": reason, "Members": {name: {"State": "down"}}}
    answer |= {"Retained": [], "Ahead": []}
    async with staged(2) as pool:
        pool.add(name, **SERVER_TAGS)
        pool.overview["Flapping"] = [{"Name": "web-0", "Count": 12}]
        announce_restart(pool, name)
        pool.mark("deploy", 900)
        await page.route("**/event/receipts/*", lambda route: route.fulfill(json=answer))
        await page.goto(pool.url)
        await shows(page, row(name), "expected back by")
        await shows(page, row(name), name)
        await shows(page, "#runs-gist", "1 down")
        for width in WIDTHS:
            await page.set_viewport_size({"width": width, "height": 1200})
            texts = "#rows td:nth-child(2) > *, #runs summary > span > *"
            assert await page.evaluate(CUT_OFF, texts) == [], width
            assert not await page.evaluate(OVERFLOWS), width


async def test_the_longest_ipv4_address_is_shown_with_its_port(page):
    async with staged(2) as pool:
        pool.rows["web-1"] |= {"Addr": "200.200.200.200", "Port": 60000}
        await page.goto(pool.url)
        await shows(page, row("web-1"), "200.200.200.200:60000")
        for width in (577, 960, 961, 1000, 1920):
            await page.set_viewport_size({"width": width, "height": 1200})
            overflows = "cell => cell.scrollWidth > cell.clientWidth"
            assert not await page.locator(f"{row('web-1')} td:nth-child(3)").evaluate(overflows)
            assert not await page.evaluate(OVERFLOWS), width


async def test_a_failed_member_has_no_report_because_it_is_never_asked(page):
    async with staged(3) as pool:
        pool.change("web-1", "failed")
        await page.goto(f"{pool.url}?member=web-1")
        await expect(page.locator("#forget")).to_be_visible()
        await expect(page.locator("#member-report")).to_be_hidden()
        pool.change("web-1", "alive")
        await expect(page.locator("#member-report")).to_be_visible()


async def test_servers_are_marked_and_the_leader_only_while_it_is_alive(page):
    async with staged(1) as pool:
        pool.add("east-1", **SERVER_TAGS)
        pool.add("east-2", **SERVER_TAGS)
        await page.goto(pool.url)
        roles = page.locator("#rows .role")
        await expect(roles).to_have_text(["server", "server"])
        pool.send("overview", pool.overview | {"Leader": "east-1"})
        await expect(roles).to_have_text(["leader", "server"])
        pool.change("east-1", "failed")  # the next overview has yet to come
        await expect(roles).to_have_text(["server", "server"])


async def test_an_announced_restart_is_a_leave_until_it_is_late(page):
    async with staged(3) as pool:
        pool.add("east-1", **SERVER_TAGS)
        announce_restart(pool, "east-1")
        await page.goto(pool.url)
        await shows(page, "#rows tr:first-child", "lefteast-1")
        await shows(page, "#feed li:first-child", "lefteast-1 announced a restart")
        await counts(page, ":is(#members, #feed, #map) .failed", 0)
        await activate(page, f"{row('east-1')} button")
        await shows(page, "#member-facts", "the pool lists it as failed")

        announce_restart(pool, "east-1", is_late=True)
        await shows(page, f"{row('east-1')} td:first-child", "failed")


async def test_a_crash_is_a_failure_even_if_the_member_is_awaited(page):
    async with staged(3) as pool:
        pool.change("web-1", "suspect", "web-0")
        pool.change("web-1", "alive")
        pool.change("web-2", "failed", "web-0")
        pool.overview["Expected"] = [{"Name": "web-2", "Due": ago(-60), "Late": False}]
        await page.goto(pool.url)
        await shows(page, f"{row('web-2')} td:first-child", "failed")
        await shows(page, "#feed", "web-1 answers again")
        await shows(page, "#feed", "web-2 did not answer web-0")
        text = await page.inner_text("#data")
        assert [term for term in ("accus", "refut") if term in text] == []


async def test_a_force_leave_does_not_repeat_the_accusers_of_the_failure(page):
    async with staged(3) as pool:
        pool.change("web-2", "failed", "web-0")
        pool.change("web-2", "left", "web-0")
        await page.goto(pool.url)
        await shows(page, "#feed li:first-child", "removedweb-2")
        await shows(page, "#feed li:nth-child(2)", "web-2 did not answer web-0")
        assert "did not answer" not in await page.inner_text("#feed li:first-child")
