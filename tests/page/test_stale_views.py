"""The page shows no old verdict as current, and its views stay true to the URL and the agent."""

import re
import time

import pytest

from agent.http.admission import NEEDS_TOKEN_OR_SOCKET
from tests.page.steps import activate, enter, url_of
from tests.support.agents import eventually, running
from tests.support.browser import SET_HIDDEN, counts, expect, shows
from tests.support.staged_pool import ago, staged

pytestmark = [pytest.mark.system, pytest.mark.asyncio(loop_scope="module")]

OUTAGE = "async () => (await import('./state.js')).state.outage"
HAS_DATA = "async () => (await import('./state.js')).hasData()"
# The page's own timeouts would end requests while a test lets its clock run.
NO_TIMEOUTS = "AbortSignal.timeout = () => new AbortController().signal"


def button(name):
    return f'#rows [value="{name}"]'


async def open_with_stopped_clock(page, url):
    await page.clock.install(time=0)
    await page.clock.pause_at(3600)
    await page.goto(url)


async def test_a_silent_agent_greys_page_and_panel_until_its_next_message(page):
    async with staged(2) as pool:
        pool.heartbeat = None
        await page.clock.install()
        await page.add_init_script(NO_TIMEOUTS)
        await page.goto(f"{pool.url}?member=web-1")
        await shows(page, "#member-time", "Asked at")
        await page.clock.run_for(6500)
        assert await page.evaluate(OUTAGE)
        await shows(page, "#connection", "offline")
        await shows(page, "#member-outage", "No answer from web-0 since")
        await expect(page.locator("#member-facts")).to_have_css("filter", "grayscale(1)")
        await expect(page.locator("#ask-member")).to_be_disabled()

        async with page.expect_request("**/explain*"):
            pool.heartbeat = 0.1
            pool.change("web-0", "alive")
        await shows(page, "#connection", "live")
        await expect(page.locator("#member-outage")).to_be_hidden()

        await page.route("**/explain*", lambda route: route.abort())
        pool.change("web-1", "suspect")
        await shows(page, "#member-time", "No answer at")


async def test_late_timers_of_a_frozen_or_hidden_tab_raise_no_alarm(page):
    async with staged(2) as pool:
        pool.heartbeat = None
        await page.add_init_script(NO_TIMEOUTS)
        await open_with_stopped_clock(page, pool.url)
        await eventually(lambda: page.evaluate(HAS_DATA), within=45)
        await page.clock.fast_forward(20_000)  # each timer fires once, and late
        assert not await page.evaluate(OUTAGE)
        await page.route("**/agent/overview", lambda _route: None)  # an answer would end an alarm
        await page.evaluate(SET_HIDDEN, True)
        await page.clock.run_for(9000)
        assert not await page.evaluate(OUTAGE)


async def test_a_long_outage_ends_within_seconds_of_the_agents_return(page):
    async def next_delay():
        outage = await eventually(lambda: failed_after(now), within=45)
        return outage["retryAt"] - now

    async def failed_after(at):
        outage = await page.evaluate(OUTAGE)
        return outage and outage["retryAt"] > at and outage

    async with staged(2) as pool:
        await page.route("**/agent/stream*", lambda route: route.abort())
        await open_with_stopped_clock(page, pool.url)
        for _ in range(6):
            now = await page.evaluate("Date.now()")
            assert await next_delay() <= 3000
            await page.clock.run_for(3000)
        await page.unroute("**/agent/stream*")
        await page.clock.resume()
        await shows(page, "#connection", "live")


async def test_ages_and_the_order_of_changes_follow_the_agents_clock(page):
    async with staged(2) as pool:
        pool.change("web-1", "failed", Since=ago(630))
        for change in pool.changes:
            change["Time"] = ago(630)
        await page.clock.set_fixed_time(time.time() - 1200)
        await page.goto(pool.url)
        await shows(page, "#rows tr:first-child", re.compile(r"1\d min"))
        pool.change("web-1", "left", Time=ago(300))
        pool.send("event", {"ID": "a", "Name": "deploy", "Cursor": "a-1"})
        await shows(page, "#feed li:first-child", "deploy")
        await shows(page, "#feed", "removedweb-1")


async def test_back_and_the_focus_return_to_where_the_reader_was(page):
    async with staged(3) as pool:
        pool.overview["Pools"] = ["lan", "wan"]
        await page.goto(pool.url)
        await page.select_option("#pool", label="WAN")
        await page.wait_for_url("**/?wan=1")
        for name in ("web-1", "web-2"):
            await activate(page, button(name))
            await shows(page, "#member[open] #member-name", name)
            pool.change(name, "suspect")  # the row is rebuilt
            await counts(page, f"tr.suspect:has([value='{name}'])", 1)
            await page.keyboard.press("Escape")
            await expect(page.locator(button(name))).to_be_focused()
            await page.wait_for_url("**/?wan=1")
        await page.go_back()
        await expect(page).to_have_url(pool.url)
        await expect(page.locator("#pool")).to_have_value("")


async def test_the_filter_finds_what_rows_show_and_a_narrow_page_leads_to_the_tags(page):
    async with staged(2) as pool:
        pool.add("boss", role="consul", port="8300", segment="")
        pool.add("bird", canary="")
        pool.overview |= {"Leader": "boss", "Flapping": [{"Name": "web-1", "Count": 3}]}
        await page.set_viewport_size({"width": 800, "height": 800})
        await page.goto(pool.url)
        for word, name in (("leader", "boss"), ("flapping", "web-1"), ("canary", "bird")):
            await page.fill("#filter", word)
            await expect(page.locator("#rows button")).to_have_text([name])
        for words, name in (("tags:canary", "bird"), ("this agent", "web-0")):
            await page.fill("#filter", words)
            await expect(page.locator("#rows button")).to_have_text([name])
        await page.fill("#filter", "zone:a")
        await shows(page, "#table-note", "A word can choose a column, as in status:failed")
        await page.fill("#filter", "")
        await shows(page, "#table-hint", "address")
        await expect(page.locator("#table-hint")).to_be_visible()
        await expect(page.get_by_role("list", name="What changed")).to_be_visible()
        await activate(page, button("bird"))
        await shows(page, "#member-facts", "canary=")


async def test_the_prompt_for_a_token_takes_the_focus_and_closes_when_access_returns(page):
    refusal = NEEDS_TOKEN_OR_SOCKET
    async with staged(2) as pool:
        await page.route("**/agent/stream*", lambda route: route.fulfill(status=403, body=refusal))
        await page.clock.install()
        await page.goto(pool.url)
        await expect(page.locator("#reason")).to_have_text(re.compile("the agent's socket$"))
        await expect(page.locator("#token")).to_be_focused()
        await enter(page, "#token", "wrong")
        await shows(page, "h1", "refused this token")
        await expect(page.locator("#token")).to_be_focused()
        await page.unroute("**/agent/stream*")
        await page.clock.fast_forward(30_000)
        await shows(page, "#connection", "live")
        await expect(page.locator("#token-form")).to_be_hidden()


async def test_a_client_says_that_it_has_no_wan_pool(page):
    async with running() as agent:
        await page.goto(f"{url_of(agent)}?wan=1")
        await shows(page, "h1", "This agent is not in the WAN pool")
        await shows(page, "#next", "Choose LAN")
