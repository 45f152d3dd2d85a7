"""An open page follows a rollout: against real agents, then against staged answers."""

import asyncio
import json
import re
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from tests.page.steps import activate, deploy, enter, handling, join, url_of
from tests.support.agents import eventually, running
from tests.support.browser import SET_HIDDEN, counts, expect, shows
from tests.support.staged_pool import ago, staged

pytestmark = [pytest.mark.system, pytest.mark.asyncio(loop_scope="module")]

ROLLOUT = "6a2bc537-1111-4222-8333-444455556666"
PASSING = json.dumps({"Name": "app", "TTL": "1h", "Status": "passing"}).encode()
RECORD_ALARMS = """
window.alarms = [];
new MutationObserver(() => {
    const places = "#runs .failed, #runs .suspect, #runs .problem";
    const texts = [...document.querySelectorAll(places)].map((one) => one.textContent);
    const headline = document.getElementById("reason")?.textContent ?? "";
    if (headline.includes("From the last runs")) texts.push(headline);
    alarms.push(...texts.filter((text) => !text.includes("Fired again since")));
}).observe(document, {subtree: true, childList: true, characterData: true, attributes: true});
"""


@asynccontextmanager
async def fleet(command):
    """Yield an agent that no rollout selects, and two with a handler and a passing check."""
    async with AsyncExitStack() as stack:
        agent = await stack.enter_async_context(running())
        webs = [await stack.enter_async_context(handling(f"web-{n}", command)) for n in (1, 2)]
        await agent.monitor.incidents.start()
        await join(agent, *webs)
        for web in webs:
            await web.put("/v1/agent/check/register", PASSING)
        yield agent, webs


async def test_a_good_rollout_raises_no_alarm_and_ends_complete(page, tmp_path):
    hold = tmp_path / "hold"
    async with fleet(f"while test -e {hold}; do sleep 0.1; done") as (agent, _):
        assert await deploy(agent, "-retain", "-wait=2m", "v1") == 0
        await page.context.add_init_script(RECORD_ALARMS)
        await page.goto(url_of(agent))
        await shows(page, "#runs-gist", "Complete.")
        hold.touch()
        rollout = asyncio.create_task(deploy(agent, "-retain", "-healthy=5s", "-wait=2m", "v2"))
        try:
            gist = 'In progress: 1 running, 1 not reached. The rollout of "v2" is under way.'
            await shows(page, "#runs-gist", gist)
            late = await page.context.new_page()
            await late.goto(url_of(agent))
            await shows(late, "#runs-gist", gist)
        finally:
            hold.unlink()
            status = await rollout

        assert status == 0
        complete = re.compile(r'^.Complete. At .*\d:\d\d:\d\d, each member had handled .*: "v2"\.$')
        for tab in page, late:
            await expect(tab.locator("#runs-gist")).to_have_text(complete)
            await shows(tab, "#runs-result", re.compile("Retained for .*: v2"))
            assert await tab.evaluate("alarms") == []


async def test_a_check_that_fails_at_the_gate_alarms_until_it_recovers(page):
    async with fleet("true") as (agent, webs):
        await page.goto(url_of(agent))
        await shows(page, "#runs-gist", "Ask which event")
        rollout = asyncio.create_task(deploy(agent, "-healthy=4m", "-wait=5m", "v2"))
        try:
            await shows(page, "#runs-gist", "In progress: 1 waiting, 1 not reached.")
            await webs[0].put("/v1/agent/check/fail/app")
            await shows(page, "#headline", "1 member has a critical check")
            await shows(page, "#runs-gist .failed", "Incomplete: 1 unhealthy, 1 not reached.")
            await webs[0].put("/v1/agent/check/pass/app")
            await shows(page, "#runs-gist", "In progress: 1 waiting, 1 not reached.")
            await shows(page, "#verdict.alive h1", "All 3 members are alive")
        finally:
            rollout.cancel()
            await asyncio.wait([rollout])


class Answers:
    """Answers the page's requests for a rollout with one member, and notes their names."""

    def __init__(self):
        self.names = []
        self.in_progress = True

    async def __call__(self, route):
        self.names.append(route.request.url.rstrip("?").rpartition("/")[2])
        run = {"State": "running", "Right": False, "ID": ROLLOUT, "At": ago(5)}
        progress = {"InProgress": self.in_progress}
        members = {"web-1": run | progress | {"Problem": f"answer {len(self.names)}"}}
        unfinished = {"ID": ROLLOUT, "Payload": "djI="}
        answer = {"Complete": False, "Reason": "bad", "Members": members, "Unfinished": unfinished}
        answer |= {"Retained": [], "Ahead": []}
        await route.fulfill(json=answer | progress)


async def pass_time(page, pool, seconds):
    """Move the page's frozen clock, and wait until the page has drawn itself at the new time."""
    now = await page.evaluate(f"now += {1000 * seconds}")
    pool.send("overview", pool.overview | {"Headline": f"At {now}"})
    await shows(page, "h1", f"At {now}")


@asynccontextmanager
async def following(page, size):
    answers = Answers()
    async with staged(size) as pool:
        pool.mark("deploy", 900)
        await page.route("**/event/receipts/*", answers)
        await page.add_init_script("window.now = 0; performance.now = () => now")
        await page.goto(pool.url)
        await shows(page, "#runs-gist", "In progress: 1 running.")
        yield pool, answers


async def test_a_large_pool_is_asked_rarely_and_not_after_the_command_has_ended(page):
    async with following(page, 200) as (pool, answers):
        await activate(page, "#runs summary")
        await page.focus("#runs-result button")
        for ltime in range(5):
            pool.overview["Rollouts"] = [{"Name": "deploy", "LTime": ltime}]
            await pass_time(page, pool, 1)
        assert len(answers.names) == 1

        await page.evaluate(SET_HIDDEN, True)
        await page.evaluate("now += 60_000")
        await expect(page).to_have_title(re.compile("All 200 members"))
        assert len(answers.names) == 1

        answers.in_progress = False
        await page.evaluate(SET_HIDDEN, False)
        gist = 'Incomplete: 1 running. The rollout of "v2" has not finished.'
        await shows(page, "#runs-gist", gist)
        await counts(page, "#runs-result button:focus", 1)
        await pass_time(page, pool, 600)
        assert len(answers.names) == 2


async def test_the_page_turns_to_another_rollout_unless_the_reader_has_chosen_a_name(page):
    async with following(page, 2) as (pool, answers):
        answers.in_progress = False
        await pass_time(page, pool, 60)
        await shows(page, "#runs-gist", "Incomplete")
        pool.overview["Rollouts"] = [{"Name": "reboot", "LTime": 1}]
        await pass_time(page, pool, 60)
        await shows(page, "#runs-subject", "reboot")
        await shows(page, "#runs-gist", "Incomplete")

        await activate(page, "#runs summary")
        await enter(page, "#runs-name", "backup")
        await eventually(lambda: "backup" in answers.names)
        await shows(page, "#runs-gist", "Incomplete")
        await page.focus("#filter")
        pool.overview["Rollouts"] = [{"Name": "reboot", "LTime": 2}]
        await pass_time(page, pool, 60)
        await shows(page, "#runs-subject", "backup")
        assert answers.names == ["deploy", "deploy", "reboot", "backup"]


async def test_the_panel_advises_receipts_below_a_failed_run(page):
    async with handling("web-1", "false") as agent:
        await agent.put("/v1/event/fire/deploy?receipts=handled", b"v2")
        await page.goto(f"{url_of(agent)}?member=web-1")
        await shows(page, "#findings code", "gossip receipts deploy")
