"""Unhealthy members in headless Chromium: against real agents, then against a staged pool."""

import json

import pytest

from tests.page.steps import activate, handling, join, url_of
from tests.support.agents import eventually, running
from tests.support.browser import OVERFLOWS, counts, expect, shows
from tests.support.prerequisites import require_npm_package
from tests.support.staged_pool import staged

pytestmark = [pytest.mark.system, pytest.mark.asyncio(loop_scope="module")]

UNHEALTHY = "#rows tr.unhealthy"
MARKUP = "<img src=x onerror=alert(1)>"


async def test_an_open_page_follows_a_failure_and_its_recovery(page, monkeypatch):
    monkeypatch.setattr("agent.pools.unhealthy.QUIET", 0.1)
    check = {"ID": "app", "Name": f"<b>app</b>{MARKUP}", "TTL": "1h", "Status": "passing"}
    failure = {"Status": "critical", "Output": f"{MARKUP}\u202e\n" + "W" * 300}
    async with running() as agent, handling("web", "true", report_checks=1.0) as web:
        await agent.monitor.start()
        await join(agent, web)
        await web.put("/v1/agent/check/register", json.dumps(check).encode())
        await agent.put("/v1/event/fire/deploy?wait=30s", b"<i>v2</i>")
        await page.set_viewport_size({"width": 390, "height": 800})
        await page.goto(f"{url_of(agent)}?member=web")
        await shows(page, "#member-checks", "It lists no failing check.")
        await shows(page, "#member-runs", "handled deploy <i>v2</i>")

        await web.put("/v1/agent/check/update/app", json.dumps(failure).encode())
        await shows(page, "#member-checks", f"critical {check['Name']}{MARKUP}U+202EWWW")
        await shows(page, "#member-facts", "unhealthy")
        await expect(page.locator("#findings")).not_to_contain_text("WWW")
        await shows(page, UNHEALTHY, ["unhealthyweb"])
        await shows(page, "#lanes .unhealthy", "web is unhealthy")
        assert await page.evaluate("member.scrollWidth <= member.clientWidth")
        await page.reload()  # "Last runs" now has an alarm, which must not outlast the failure
        await shows(page, "#runs-gist", "1 member has a critical check")
        await shows(page, "#verdict.failed h1", "web")

        await web.put("/v1/agent/check/pass/app")
        await counts(page, UNHEALTHY, 0)
        await shows(page, "#verdict.alive h1", "All 2 members are alive")
        await shows(page, "#member-checks", "It lists no failing check.")
        await shows(page, "#incidents", "web was unhealthy (recovered)")
        await shows(page, "#member-troubles", f"recovered {check['Name']}From ")
        await shows(page, "#member-troubles .output", f"{MARKUP}U+202EWWW")
        assert await page.evaluate("member.scrollWidth <= member.clientWidth")


async def test_an_unhealthy_member_comes_first_and_is_not_drawn_as_down(page):
    axe = require_npm_package("axe-core") / "axe.min.js"
    async with staged(4) as pool:
        pool.change("web-2", "failed")
        pool.change("web-3", "alive", "web-0")  # it has refuted an accusation
        pool.overview["Unhealthy"] = ["web-3"]
        pool.record("unhealthy", ["web-3"], 3600, None, "web-3 is unhealthy")
        await page.set_viewport_size({"width": 390, "height": 800})
        await page.goto(pool.url)
        await shows(page, "#rows tr", ["failedweb-2", "unhealthyweb-3", "web-0", "web-1"])
        await shows(page, "#map .unhealthy", "web-3: unhealthy")
        await shows(page, "#map-note", "Unhealthy: web-3.")
        await counts(page, "#map .arrow", 0)
        bar, line, members, places = [
            await page.locator(one).bounding_box()
            for one in ("#lanes .unhealthy", "#lanes .seen", "#members", "#places")
        ]
        assert bar["y"] > line["y"] + line["height"] / 2
        assert members["y"] < places["y"]
        assert not await page.evaluate(OVERFLOWS)
        await page.evaluate(axe.read_text())
        assert await page.evaluate("axe.run().then(r => r.violations)") == []
        await activate(page, '#counts [value="unhealthy"]')
        await expect(page.locator("#rows button")).to_have_text(["web-3"])


async def test_the_panel_says_what_it_cannot_see_and_asks_rarely(page):
    failing = [{"Name": "app", "Critical": True, "HasResult": True, "Output": None}]
    known = {"Known": True, "Reports": True, "Failing": [], "Notes": []}
    unknown = known | {"Known": False, "Problem": "no answer came in time"}
    cases = (
        (unknown | {"Failing": failing}, "critical appUnknown: "),
        (known | {"Failing": failing, "OutputHidden": "No right."}, "critical appNo right."),
        (known | {"Reports": False}, "It lacks report_checks"),
        (known | {"Omitted": 2}, "Not shown: 2 failing checks."),
        (known | {"Warnings": failing}, "warning appWarnings are not reported."),
        (known | {"Warnings": None}, "Its warnings are unknown"),
    )
    checks, requests = unknown, []

    async def explain(route):
        requests.append(route.request.url)
        await route.fulfill(json={"Notes": [], "Checks": checks, "LastRuns": []})

    async with staged(2) as pool:
        await page.route("**/explain?*", explain)
        await page.add_init_script("window.now = 0; performance.now = () => now")
        await page.goto(f"{pool.url}?member=web-1")
        await shows(page, "#member-checks", "Unknown: no answer came in time.")
        await shows(page, "#member-runs", "Unknown.")
        for answer, text in cases:
            checks = answer
            await activate(page, "#ask-member")
            await shows(page, "#member-checks", text)

        requests.clear()
        for headline in ("Bad", "Worse", "Worst"):
            problems = [{"Summary": headline}]
            pool.send("overview", pool.overview | {"Headline": headline, "Problems": problems})
            await shows(page, "h1", headline)
        assert not requests
        await page.evaluate("now = 10_000")
        pool.change("web-0", "alive")
        await eventually(lambda: requests, within=45)
        assert len(requests) == 1
