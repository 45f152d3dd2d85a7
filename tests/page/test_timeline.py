"""The page's timeline in headless Chromium: against real agents, then against staged pools."""

import asyncio
from contextlib import AsyncExitStack
from datetime import UTC, datetime, timedelta

import pytest

from simulations.local.ports import Ports
from tests.support.agents import eventually
from tests.support.browser import OVERFLOWS, SET_HIDDEN, counts, expect, shows
from tests.support.clients import ours
from tests.support.staged_pool import ago, staged

pytestmark = [pytest.mark.system, pytest.mark.asyncio(loop_scope="module")]

HOUR, DAY = 3600, 86400

# Holds back the timers that history.js sets. `hurry` runs the next one, and waits for its request.
HELD_TIMERS = """{
    const held = new Map(), [set, clear] = [setTimeout, clearTimeout];
    window.setTimeout = (run, delay, ...values) => {
        if (!new Error().stack.split("\\n")[2].includes("history.js")) {
            return set(run, delay, ...values);
        }
        const timer = {};
        held.set(timer, () => run(...values));
        return timer;
    };
    window.clearTimeout = (timer) => held.delete(timer) || clear(timer);
    window.hurry = async () => {
        const [timer, run] = [...held][0] ?? [];
        await run?.(held.delete(timer));
        return Boolean(run);
    };
}"""


async def place(page, selector):
    """The left and right edge of a shape, as shares of the chart's width."""
    return await page.locator(f"#lanes {selector}").evaluate("""shape => {
        const {x, width} = shape.getBBox(), whole = shape.ownerSVGElement.clientWidth;
        return [x / whole, (x + width) / whole];
    }""")


async def lanes_are(page, *names):
    await expect(page.locator("#lane-names li")).to_have_text(["user events", *names])


async def test_a_kill_after_a_deploy_is_still_shown_after_a_restart(page, tmp_path):
    async with AsyncExitStack() as stack:
        ports = stack.enter_context(Ports())
        agents = one, two = [ours(name, tmp_path, ports) for name in ("one", "two")]
        for agent in agents:
            stack.push_async_callback(agent.process.close)
            await agent.start()
        await asyncio.gather(*(agent.ready(45) for agent in agents))
        await one.join([two.gossip])
        await page.goto(f"{one.url}/ui/?range=hour")
        await shows(page, "#timeline-summary", "No incident seen in the last hour")
        await one.fire("deploy")
        await shows(page, "#lanes .event", "deploy")
        await two.process.kill()
        failure = "#incidents li:has(.failed)"
        await shows(page, failure, "after ◆deploy")
        await shows(page, "#lane-names button", "two")
        await shows(page, "#lanes", "not seen")
        await expect(page.locator("#timeline-note")).to_be_empty()

        await one.process.close()
        await shows(page, "#lanes .last", "then")
        await one.restart(45)
        await shows(page, "#incidents", "this agent was not running")
        await shows(page, failure, "after ◆deploy")


async def test_entries_are_placed_by_the_agents_clock_and_name_the_event_before(page):
    async with staged(3) as pool:
        pool.record("not seen", [], 2 * DAY, DAY + 6 * HOUR, "this agent was not running")
        pool.record("failed", ["web-1"], 12 * HOUR, 6 * HOUR, "web-1 ended", Reason="No answer.")
        pool.record("leaderless", [], 3 * HOUR, None, "there is no leader")
        pool.record("restarted", ["web-2"], HOUR, 5, "web-2 restarted")
        for seconds in range(20, DAY, 300):
            pool.mark("tick", seconds)
        pool.mark("deploy", 12 * HOUR + 40)
        await page.clock.set_fixed_time(datetime.now(UTC) + timedelta(hours=5))
        await page.goto(pool.url)
        await shows(page, "#timeline-summary", "2 incidents seen in the last day · ✕1 ongoing")
        await lanes_are(page, "leaderless", "web-1", "joins, leaves")
        failure = '[data-entry^="id-1 "]'
        assert await place(page, ".unseen") == pytest.approx([0, 0.25], abs=0.01)
        assert await place(page, failure) == pytest.approx([0.5, 0.75], abs=0.01)
        assert await place(page, '[data-entry^="id-2 "]') == pytest.approx([0.875, 1], abs=0.01)
        deploy = ".before:has-text('deploy') path"
        assert await place(page, deploy) == pytest.approx([0.5, 0.5], abs=0.01)
        await shows(page, "#incidents li", ["ongoing", "restarted", "6 h failed", "not seen"])
        await expect(page.locator("#incidents .event")).to_have_text(["◆deploy"])
        await expect(page.locator("#timeline-note")).to_be_empty()

        await page.click(f"#lanes {failure}")
        await shows(page, "#incidents li:focus-within", "ended · 40 s after ◆deployNo answer.")
        await page.keyboard.press("Enter")
        await counts(page, "#incidents p, #lanes .selected", 0)
        await counts(page, f"#incidents {failure}:focus", 1)


async def test_the_keyboard_chooses_a_week_in_which_a_second_still_shows(page):
    async with staged(2) as pool:
        pool.record("failed", ["web-1"], 3 * DAY, 1, "web-1 ended")
        pool.record("not seen", [], 2 * DAY, 1, "this agent was not running")
        await page.set_viewport_size({"width": 390, "height": 800})
        await page.goto(f"{pool.url}?range=constructor")
        await shows(page, "#timeline-summary", "No incident in the last day")
        for key in ("t", "Tab", "Tab", "Tab", "Enter"):
            await page.keyboard.press(key)
        await shows(page, "#timeline-summary", "1 incident seen in the last week · 1 s not seen")
        await page.reload()
        await shows(page, '#ranges [aria-pressed="true"]', "Week")
        for shape in (".failed", ".unseen"):
            assert (await page.locator(f"#lanes {shape}").bounding_box())["width"] >= 5


async def test_many_members_share_lanes_and_routine_entries_push_out_no_incident(page):
    async with staged(1000) as pool:
        names = list(pool.rows)
        pool.record("partition", names[500:], 2 * HOUR, 30, "500 members were cut off")
        pool.record("flapping", ["web-700"], 20 * HOUR, None, "web-700 is flapping")
        pool.record("failed", ["web-900"], 22 * HOUR, 5, "it must not push out later failures")
        pool.events_since = ago(HOUR)
        for number in range(1, 151):
            pool.record("failed", [names[number]], 3 * HOUR + number, 5, "its process ended")
            pool.record("joined", [names[number]], number, 0, "it joined")
        await page.set_viewport_size({"width": 390, "height": 800})
        await page.goto(pool.url)
        await lanes_are(page, "web-700", "web-500+497", *names[1:8], "144 others", "joins, leaves")
        await shows(page, "#timeline-summary", "153 incidents")
        await counts(page, "#incidents li", 200)
        await shows(page, "#incidents li", ["is flapping", "500 members were cut off"])
        await shows(page, "#timeline-note", "kept. And 103 older: gossip history -since=24h")
        assert not await page.evaluate(OVERFLOWS)


@pytest.mark.parametrize(("status", "text"), [(403, "refused to show"), (404, "Cannot load")])
async def test_a_refusal_leaves_the_page_working_and_claims_no_health(page, status, text):
    async with staged(2) as pool:
        pool.history_status = status
        await page.goto(pool.url)
        await shows(page, "#timeline-summary", text)
        await expect(page.locator("#chart")).to_be_hidden()
        pool.change("web-1", "failed")
        await shows(page, "#rows", "failed")
        await shows(page, "#connection", "live")


async def test_a_failed_request_is_repeated(page):
    async with staged(1) as pool:
        await page.route("**/agent/history*", lambda route: route.abort())
        await page.goto(pool.url)
        await shows(page, "#timeline-summary", "Cannot load the history")
        await page.unroute("**/agent/history*")
        await shows(page, "#timeline-summary", "No incident")


async def test_only_news_in_a_visible_tab_prompt_requests(page):
    async def requests_until_calm():
        """Run the pending timers for the history at once, until the page sets no further one."""
        before = pool.history_calls
        for _ in range(20):
            if not await page.evaluate("hurry()"):
                return pool.history_calls - before
        return pytest.fail("the page keeps asking")

    async with staged(2) as pool:
        await page.add_init_script(HELD_TIMERS)
        await page.goto(pool.url)
        await shows(page, "#timeline-summary", "No incident")
        assert await requests_until_calm() > 0
        pool.send("overview", pool.overview | {"Headline": "Still well"})
        await shows(page, "h1", "Still well")
        assert await requests_until_calm() == 0

        pool.change("web-1", "failed")
        await shows(page, "#rows", "failed")
        assert await page.evaluate("hurry()")
        pool.record("failed", ["web-1"], 5, None, "web-1 ended")  # it opens after the change
        assert await requests_until_calm() > 0
        await shows(page, "#incidents", "web-1 ended")

        pool.change("web-1", "alive")
        await shows(page, "#feed", "is back")
        await page.evaluate(SET_HIDDEN, True)
        await eventually(lambda: not pool.streams, within=45)
        assert await requests_until_calm() == 0
        pool.entries.clear()
        await page.evaluate(SET_HIDDEN, False)
        await shows(page, "#timeline-summary", "No incident")


@pytest.mark.parametrize("width", [390, 1280])
async def test_a_young_history_fills_the_chart_and_does_not_move_the_page(page, width):
    async with staged(5) as pool:
        pool.record("not seen", [], DAY, DAY - 600, "the history had not begun")
        pool.record("failed", ["web-1"], 450, 150, "web-1 ended")
        pool.record("partition", ["web-3", "web-4"], 250, 40, "web-3 and web-4 were cut off")
        pool.record("missing", ["web-2"], 150, None, "web-2 is late")
        pool.mark("deploy", 480)
        history = pool.history("24h") | {"Since": pool.entries[0]["Start"]}
        released = asyncio.Event()

        async def answer(route):
            await released.wait()
            await route.fulfill(json=history)

        await page.route("**/agent/history*", answer)
        await page.set_viewport_size({"width": width, "height": 800})
        await page.goto(pool.url)
        await shows(page, "#rows", "web-4")
        for above in ("#feed", "#map-list"):  # each has its own request, and grows with the answer
            await shows(page, above, "web-4")
        await shows(page, "#timeline-summary", "Loading")
        before = await page.locator("#events").bounding_box()
        released.set()
        await shows(page, "#timeline-summary", "3 incidents since")
        assert await page.locator("#events").bounding_box() == before
        assert await place(page, ".failed") == pytest.approx([0.25, 0.5], abs=0.02)
        assert await place(page, ".missing") == pytest.approx([0.75, 1], abs=0.02)
        await page.click('#ranges [value="day"]')
        await shows(page, "#timeline-summary", "3 incidents seen in the last day")


def span(member, start, seconds, cause):
    return {"Member": member, "Start": ago(start), "End": ago(start - seconds), "Cause": cause}


def record_group(pool):
    """Four members that were down for six minutes each, ten minutes apart."""
    causes = "its process ended", "it hung", "<b>it</b> lost power", "its process ended"
    spans = [span(f"web-{n}", 3600 - 600 * n, 360, causes[n - 1]) for n in range(1, 5)]
    names = [one["Member"] for one in spans]
    pool.record("failed", names, 3000, 2160, "four failed", Reason="Separate ones.", Spans=spans)


@pytest.mark.parametrize("width", [390, 1280])
async def test_each_member_of_a_group_has_its_own_bar_and_the_opened_entry_is_whole(page, width):
    async with staged(5) as pool:
        record_group(pool)
        await page.set_viewport_size({"width": width, "height": 800})
        await page.goto(f"{pool.url}?range=hour")
        await lanes_are(page, "web-1", "web-2", "web-3", "web-4")
        bar = ".failed:has-text('web-2: it hung')"
        assert await place(page, bar) == pytest.approx([1 / 3, 1 / 3 + 0.1], abs=0.02)

        await page.click(f"#lanes {bar}")
        await shows(page, "#incidents p", ["Separate", "web-2: it hung", "<b>it</b> lost power"])
        await shows(page, "#incidents p:has-text('web-2')", "(6 min)")
        for box in ("#timeline-body", "#incidents"):
            hidden = await page.locator(box).evaluate("box => box.scrollHeight - box.clientHeight")
            assert hidden <= 1


async def test_a_failed_request_keeps_the_timeline_and_says_that_it_is_old(page):
    async with staged(2) as pool:
        pool.record("failed", ["web-1"], 60, 5, "web-1 ended")
        await page.goto(pool.url)
        await shows(page, "#incidents", "web-1 ended")
        await page.route("**/agent/history*", lambda route: route.abort())
        pool.change("web-1", "suspect")
        await shows(page, "#timeline-note", "Cannot load the history")
        await expect(page.locator("#incidents")).to_be_visible()
        await shows(page, "#timeline.outdated #lanes .last", "then")

        await page.unroute("**/agent/history*")
        await shows(page, "#lanes .last", "now")
        pool.history_status = 403
        pool.change("web-1", "alive")
        await shows(page, "#timeline-summary", "refused to show")
        await counts(page, "#incidents li", 0)


async def test_a_client_without_the_servers_incidents_says_so(page):
    async with staged(1) as pool:
        answer = pool.history("24h") | {"Warning": "Incidents of other datacenters may be missing"}
        await page.route("**/agent/history*", lambda route: route.fulfill(json=answer))
        await page.goto(pool.url)
        await shows(page, "#timeline-summary", "incomplete")
        await shows(page, "#timeline-note", "other datacenters may be missing")


async def test_the_wan_view_follows_incidents_that_its_stream_does_not_carry(page):
    async with staged(2) as pool:
        await page.add_init_script(HELD_TIMERS)
        await page.goto(f"{pool.url}?wan=1")
        await shows(page, "#timeline-summary", "No incident")
        while await page.evaluate("hurry()"):
            pass
        pool.record("failed", ["web-1"], 5, None, "web-1 ended")
        pool.send("overview", pool.overview | {"HistoryVersion": 1, "Headline": "Still well"})
        await shows(page, "h1", "Still well")
        assert await page.evaluate("hurry()")
        await shows(page, "#incidents", "web-1 ended")


async def test_a_restart_of_the_agent_shows_no_joins_and_a_panel_keeps_the_past(page):
    async with staged(5) as pool:
        record_group(pool)
        pool.rows["web-2"]["Change"] |= {"FirstSight": True, "Since": ago(150)}
        answer = {"Notes": [], "Past": pool.entries}
        await page.route("**/explain*", lambda route: route.fulfill(json=answer))
        await page.goto(f"{pool.url}?member=web-2")
        await shows(page, "#history li", ["web-2 is alive", "web-2: it hung"])
        await shows(page, "#history li:has(.failed)", "(6 min)")
        await shows(page, "#feed li:has-text('web-2')", "first seen since this agent started")
        await shows(page, "#feed li:has-text('web-3')", "joined")
        await shows(page, "#feed li:has-text('web-0')", "started")
        await shows(page, "#rows tr:has-text('web-2')", "≥ 2 min")


async def test_a_panel_asks_again_while_its_member_is_not_ready(page):
    answers = [{"Known": True, "Reports": True}, {"Known": False, "Problem": "it is not ready yet"}]

    async def explain(route):
        await route.fulfill(
            json={"Notes": [], "Checks": answers[-1] | {"Notes": [], "Failing": []}}
        )

    async with staged(2) as pool:
        await page.clock.install()
        await page.route("**/explain*", explain)
        await page.goto(f"{pool.url}?member=web-1")
        await shows(page, "#member-checks", "not ready yet")
        answers.pop()
        for _ in range(4):  # a longer step would look like a silent stream
            await page.clock.run_for(3000)
            pool.send("overview", pool.overview)
        await shows(page, "#member-checks", "It lists no failing check")
