"""The panel "Last runs": after a real rollout, with ACLs, and with 1,000 staged members."""

import asyncio
import json
import re

import pytest

from tests.page.steps import activate, deploy, enter, handling, join, url_of
from tests.support.agents import running
from tests.support.browser import OVERFLOWS, counts, expect, shows
from tests.support.forwarding import SERVER
from tests.support.invented import CALM, Invented
from tests.support.prerequisites import require_npm_package
from tests.support.staged_pool import ago, staged

pytestmark = [pytest.mark.system, pytest.mark.asyncio(loop_scope="module")]

ROLLOUT = "6a2bc537-1111-4222-8333-444455556666"
CARDS = "#runs .cards > li"


async def test_a_failed_rollout_is_shown_without_typing_and_asked_for_once(page):
    full = "grep -q v1 || { echo '<b>no</b> space left' >&2; exit 3; }"
    asked = []
    page.on("request", lambda request: "/event/receipts/" in request.url and asked.append(request))
    async with (
        running() as agent,
        handling("web-1", "true") as first,
        handling("web-2", full) as second,
        handling("web-3", "true", tags={"zone": "b"}) as third,
    ):
        await (
            agent.monitor.incidents.start()
        )  # it is not selected, so only its history has the name
        await join(agent, first, second, third)
        assert await deploy(agent, "v1") == 0
        assert await deploy(agent, f"-id={ROLLOUT}", "v2") == 2
        await page.goto(url_of(agent))
        gist = 'Incomplete: 1 failed, 1 not reached. The rollout of "v2" has not finished.'
        await shows(page, "#runs-gist", gist)
        await expect(page.locator("#runs-gist")).to_be_in_viewport()
        await shows(page, "#runs-time", re.compile(r"asked .*\d:\d\d"))
        await page.keyboard.press("r")
        await shows(page, "#runs code", [ROLLOUT, "-batch=1"])
        cards = (
            r"v2.*1 failed .*:\d\dweb-2 exit 3<b>no</b> space left.*1 handled.*web-1",
            'v1.*1 handled.*web-3Not reached by the rollout of "v2"',
            "No known run.*1 no handler.*one",
        )
        await shows(page, CARDS, [re.compile(card) for card in cards])

        for _ in range(2):
            await page.keyboard.press("Tab")
        await page.keyboard.type("zone=b\n")
        await shows(page, "#runs-gist", "Incomplete: 1 not reached.")
        await counts(page, "#runs .cards .failed", 0)
        await counts(page, CARDS, 1)
        await agent.put("/v1/event/fire/deploy?retain&receipts=handled", b"v1")
        await shows(page, "#runs-gist", "Fired again since.")
        assert len(asked) == 2
        await enter(page, "#runs-name", "deploy")
        await shows(page, "#runs-gist", "Complete.")
        await shows(page, "#runs-result", "Retained for all members: v1")
        await enter(page, "#runs-name", "a/b?c")
        await shows(page, "#runs-gist", "No runs. No member has run this event.")
        await enter(page, "#runs-tags", "zone")
        await shows(page, "#runs-result", "The agent refused: ")


async def test_critical_checks_at_other_members_reach_the_headline(page):
    async with (
        handling("web-1", "true") as first,
        handling("web-2", "true") as second,
        handling("web-3", "true") as third,
    ):
        await join(third, first, second)
        assert await deploy(third, "v1") == 0
        for dead in first, second:
            await dead.put("/v1/agent/check/register", b'{"Name": "web", "TTL": "10m"}')
        await page.goto(url_of(third))
        await shows(
            page, "#runs-gist", "Handled, but not healthy. 2 members have a critical check."
        )
        await shows(page, "#headline", "2 members have a critical check")
        await counts(page, "#verdict.alive, #runs-gist .alive", 0)
        await page.keyboard.press("r")
        await shows(page, "#runs .problem", ['Check "web" is critical.'] * 2)

        for dead in first, second:
            await dead.put("/v1/agent/check/pass/web")
        await enter(page, "#runs-name", "deploy")
        await shows(page, "#runs-gist", "Complete.")
        await shows(page, "#headline", "All 3 members are alive")


async def test_a_token_sees_the_verdict_but_only_its_own_members_and_names(page):
    acl = {"acl_datacenter": "dc1", "acl_default_policy": "deny", "acl_master_token": "root"}
    rules = 'agent "" { policy = "read" } node "one" { policy = "read" }'
    token = {"ID": "secret", "Rules": rules + ' event "deploy" { policy = "read" }'}
    async with (
        running(bootstrap=True, **SERVER, **acl) as agent,
        handling("concealed", "false") as other,
    ):
        await join(other, agent)
        await agent.put("/v1/acl/create?token=root", json.dumps(token).encode())
        await agent.put("/v1/event/fire/deploy?token=root&receipts=handled")
        await page.goto(url_of(agent))
        await enter(page, "#token", "root")
        await shows(page, "#runs-result", "concealed exit 1")
        await page.click("#open-token")
        await enter(page, "#token", "secret")
        await shows(page, "#runs-gist", re.compile("Incomplete.*may not read all members"))
        assert "concealed" not in await page.inner_html("#runs")
        await activate(page, "#runs summary")
        await enter(page, "#runs-name", "other")
        await shows(page, "#runs-result", re.compile("Permission denied.*needs event read"))
        await shows(page, "#connection", "live")


@pytest.mark.parametrize(("theme", "width"), [("light", 1280), ("dark", 390)])
async def test_an_answer_of_a_thousand_members_is_capped_and_moves_nothing(page, theme, width):
    axe = require_npm_package("axe-core") / "axe.min.js"
    run = {"State": "handled", "ID": ROLLOUT, "LTime": 99, "Payload": "djI=", "At": ago(90_000)}
    run["Right"] = True
    members = {f"web-{number}": run for number in range(1000)}
    members |= {f"web-{age}": run | {"ID": f"id-{age}", "LTime": age} for age in range(20)}
    members["web-0"] |= {"State": "failed", "Exit": -9, "Stderr": "W" * 100, "Payload": "V1dX" * 40}
    members["web-0"]["Right"] = False
    members["web-20"] = {"State": "left", "Right": False, "Remark": "it left after its step"}
    unfinished = {"ID": ROLLOUT, "Payload": None}
    answer = {"Complete": False, "Reason": "bad", "Members": members, "Unfinished": unfinished}
    answer |= {"Retained": [], "Ahead": []}
    requests = asyncio.Queue()
    async with staged(2) as pool:
        pool.mark("older", 9000)
        pool.mark("deploy", 900)
        for minutes in range(0, 120, 5):
            pool.mark("heartbeat", 60 * minutes)
        await page.route("**/event/receipts/*", requests.put)
        await page.emulate_media(color_scheme=theme)
        await page.set_viewport_size({"width": width, "height": 900})
        await page.goto(pool.url)
        await shows(page, "#runs-subject", "deploy")
        names = await page.locator("#runs option").evaluate_all("all => all.map(one => one.value)")
        assert names == ["deploy", "older", "heartbeat"]
        await activate(page, "#runs summary")
        await activate(page, "#runs-name")  # the same question is still open
        box = await page.locator("#runs").bounding_box()
        await (await requests.get()).fulfill(json=answer)
        await shows(page, "#runs-gist", "1 failed, 1 left. The last rollout has not finished.")
        assert await page.locator("#runs").bounding_box() == box
        assert requests.empty()
        await shows(page, CARDS, ["web-0 signal 9", "web-20 it left after its step", "979 handled"])
        await counts(page, "#runs .group li", 9 + 50)
        assert not await page.evaluate(OVERFLOWS)
        await page.evaluate(axe.read_text())
        assert await page.evaluate("axe.run('#runs').then(r => r.violations)") == []
        await activate(page, "#runs .group > button")
        await activate(page, "#runs-result > button")
        await counts(page, "#runs .group li", 1000)
        await counts(page, f"{CARDS}:focus", 1)


async def test_retained_events_warnings_and_problems_are_shown_as_the_agent_gives_them(page):
    run = {"State": "handled", "ID": ROLLOUT, "LTime": 9, "Payload": "djI=", "At": ago(60)}
    debts = {
        "north": {"State": "fired", "Reason": ""},
        "south": {"State": "owed", "Reason": ""},
        "west": {"State": "skipped", "Reason": "<b>superseded</b>"},
    }
    answer = {
        "Complete": False,
        "Reason": "bad",
        "Members": {
            "web-1": run | {"Right": True},
            "web-2": run | {"Right": False, "Problem": "it lacks <b>v3</b>"},
            "web-3": run | {"Right": False, "State": "unhealthy"},
            "web-4": {"Right": False, "State": "missing"},
        },
        "Unfinished": {"ID": ROLLOUT, "Payload": "djM=", "Flags": "-batch=2", "Reason": "too slow"},
        "Retained": [
            {"Payload": "djE=", "Flags": ""},
            {"Payload": "djI=", "Flags": "-where=a=b", "Datacenters": debts},
        ],
        "Ahead": ["web-1"],
        "Warnings": ["A file was damaged."],
    }
    async with staged(2) as pool:
        pool.mark("deploy", 900)
        await page.route("**/event/receipts/*", lambda route: route.fulfill(json=answer))
        await page.goto(pool.url)
        await shows(page, "#runs-gist", "1 unhealthy, 1 missing, 1 handled with a problem.")
        await activate(page, "#runs summary")
        for text in (
            f"It stopped: too slow. Its ID is {ROLLOUT}, and its options are -batch=2",
            "Warning. A file was damaged.",
            "Retained for all members: v1",
            "Retained for -where=a=b: v2Still owed to south.Skipped in west: <b>superseded</b>.",
            "The newest event is not retained",
        ):
            await shows(page, "#runs-result", text)
        await shows(page, "#runs .group", ["web-3", "web-2It lacks <b>v3</b>.", "web-1", "web-4"])


@pytest.mark.parametrize("selector", ["where=app%3Dweb", "node=%5Eweb"])
async def test_a_member_that_the_retained_event_does_not_select_is_not_down(page, selector):
    async with (
        handling("web-1", "true", tags={"app": "web"}, pool=CALM) as web,
        handling("db-1", "true", pool=CALM) as db,
    ):
        await join(web, db)
        await web.put(f"/v1/event/fire/deploy?retain&receipts=handled&{selector}", b"v1")
        others = Invented(web)
        others.join("east-1")
        others.fail("east-1")
        await page.goto(url_of(web))
        await shows(page, "#runs-gist", "Complete.")
        await shows(page, "#runs-subject", re.compile("deploy with .*web"))
        await shows(page, "#runs-result", "does not select them: east-1.")

        # Now the retained event is not the only deployment, so its selector would hide a run.
        await db.put("/v1/event/fire/deploy?receipts=handled&member=db-1", b"v2")
        await page.reload()
        await shows(page, "#runs-gist .suspect", "No answer: 1 down.")
        await expect(page.locator("#runs-subject")).to_have_text("deploy")
        await shows(page, "#runs-result", "db-1")


async def test_only_an_event_that_selects_a_failed_member_is_incomplete(page):
    async with running("east-2", pool=CALM) as agent, running("east-3", pool=CALM) as other:
        await agent.monitor.incidents.start()
        await join(agent, other)
        others = Invented(agent)
        others.join("east-1")
        await agent.put("/v1/event/fire/hi?receipts&member=east-3")
        others.fail("east-1")
        await page.goto(url_of(agent))
        gist = "No answer: 1 down. No known event selects the members that cannot answer."
        await shows(page, "#runs-gist", gist)
        await counts(page, "#runs-gist .failed", 0)
        await shows(page, "#events-summary", "none listed; see the timeline")

        assert (await agent.put("/v1/event/fire/hi?node=east-1")).status == 200
        await page.reload()
        await shows(page, "#runs-gist .failed", "Incomplete: 1 down.")


async def test_a_plain_event_without_handlers_is_not_incomplete(page):
    async with running("east-2", pool=CALM) as agent, running("east-3", pool=CALM) as other:
        await join(agent, other)
        others = Invented(agent)
        others.join("east-1")
        others.fail("east-1")
        assert (await agent.put("/v1/event/fire/hi")).status == 200
        await page.goto(url_of(agent))
        await shows(page, "#runs-gist", "No runs. No member that answers has a handler")
        await counts(page, "#runs-gist .failed", 0)

        assert (await agent.put("/v1/event/fire/hi?retain")).status == 200
        await page.reload()
        await shows(page, "#runs-gist .failed", "Incomplete: 1 down.")


async def test_each_payload_of_one_id_has_its_own_card(page):
    run = {"State": "handled", "Right": True, "ID": ROLLOUT, "LTime": 9, "At": ago(60)}
    members = {"web-1": run | {"Payload": "djE="}, "web-2": run | {"Payload": "djI="}}
    answer = {"Complete": False, "Reason": "bad", "Members": members}
    answer |= {"Retained": [], "Ahead": []}
    async with staged(2) as pool:
        pool.mark("deploy", 900)
        await page.route("**/event/receipts/*", lambda route: route.fulfill(json=answer))
        await page.goto(pool.url)
        await shows(page, CARDS, [re.compile("v1.*web-1"), re.compile("v2.*web-2")])
