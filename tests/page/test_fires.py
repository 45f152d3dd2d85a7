"""What the page says after its own fire: a lost answer, a second try, a canary, a slow handler."""

import re

import pytest

from tests.page.steps import activate, enter, handling, join, url_of
from tests.support.agents import running
from tests.support.browser import OVERFLOWS, counts, expect, shows
from tests.support.forwarding import server
from tests.support.invented import invented
from tests.support.staged_pool import ago, staged

pytestmark = [pytest.mark.system, pytest.mark.asyncio(loop_scope="module")]

NEWEST = "#receipts > li:first-child"
FIRES = re.compile("/event/fire/")


async def open_events(page, agent):
    await page.goto(url_of(agent))
    await activate(page, "#events summary")


async def fire(page, payload, name="deploy"):
    await page.fill("#event-name", name)
    await enter(page, "#event-payload", payload)
    await enter(page, "#confirm-name", name)


async def fire_in_vain(page, payload, *, arrives):
    """Fire without getting an answer, and close the dialog."""

    async def lose(route):
        if arrives:
            await route.fetch()
        await route.abort("timedout")

    await page.route(FIRES, lose, times=1)
    await fire(page, payload)
    await shows(page, "#confirm-error", "did not answer")
    await page.keyboard.press("Escape")


async def test_no_verdict_stays_green_after_a_fire_whose_answer_was_lost(page):
    async with handling("one", "grep -q good") as agent:
        await agent.put("/v1/event/fire/deploy?receipts=handled", b"good")
        await open_events(page, agent)
        await shows(page, "#runs-gist .alive", "Complete.")
        async with page.expect_request(FIRES) as sent:
            await fire_in_vain(page, "bad", arrives=False)
        await shows(page, "#runs-gist", "May have been fired again since.")
        await counts(page, "#runs-gist .alive", 0)

        await page.request.put((await sent.value).url, data="bad")  # the agent wakes up
        await shows(page, "#runs-gist", re.compile("^.Incomplete: 1 failed."))
        await shows(page, NEWEST, "Fired, but its answer was lost.")


async def test_the_doubt_ends_if_the_lost_fire_never_arrives(page):
    async def shorten_pause(route):
        script = await (await route.fetch()).text()
        hasty = script.replace("SHORTEST_PAUSE = 3000", "SHORTEST_PAUSE = 200")
        await route.fulfill(body=hasty, content_type="text/javascript")

    questions = []
    page.on("request", lambda one: "/event/receipts/" in one.url and questions.append(one))
    async with handling("one", "true") as agent:
        await agent.put("/v1/event/fire/deploy?receipts=handled", b"v1")
        await page.route("**/runs.js", shorten_pause)
        await open_events(page, agent)
        await shows(page, "#runs-gist .alive", "Complete.")
        await fire_in_vain(page, "v2", arrives=False)
        await shows(page, "#runs-gist .alive", "Complete.")
        assert len(questions) == 1 + 10


async def test_a_second_try_has_the_same_id_but_a_rollback_has_a_new_one(page, tmp_path):
    ran = tmp_path / "ran"
    async with handling("one", f"cat >> {ran}") as agent:
        await open_events(page, agent)
        await fire_in_vain(page, "v1", arrives=True)
        await activate(page, "#fire-form button")
        await shows(page, "#confirm-text", "repeats the unanswered fire")
        await enter(page, "#confirm-name", "deploy")
        await shows(page, NEWEST, re.compile("not fired again.*1 handled"))
        await counts(page, "#receipts > li", 1)

        await fire_in_vain(page, "v2", arrives=True)
        await activate(page, f"{NEWEST} button")
        await enter(page, "#confirm-name", "deploy")
        await shows(page, NEWEST, re.compile("v2.*not fired again.*1 handled"))

        await fire_in_vain(page, "v3", arrives=True)
        for payload in "v4", "v3":
            await fire(page, payload)
            await shows(page, NEWEST, re.compile(f"{payload}.*1 handled"))
        assert ran.read_text().split() == ["v1", "v2", "v3", "v4", "v3"]


async def test_a_second_try_that_is_refused_as_outdated_frees_the_form(page):
    async with handling("one", "true") as agent:
        await open_events(page, agent)
        await fire_in_vain(page, "v1", arrives=True)
        outdated = "Nothing was fired. To fire it again, use a new ID"
        await page.route(FIRES, lambda route: route.fulfill(status=409, body=outdated), times=1)
        await fire(page, "v1")
        await shows(page, "#confirm-error", "The next try takes a new ID.")
        await enter(page, "#confirm-name", "deploy")
        await shows(page, NEWEST, "1 handled")
        await expect(page.locator(NEWEST)).not_to_contain_text("not fired again")


async def test_a_successful_canary_blames_nobody_and_hides_no_failure(page):
    async with (
        handling("db", "grep -qv bad") as agent,
        handling("web", "true", tags={"app": "web"}) as web,
    ):
        await join(agent, web)
        await open_events(page, agent)
        await fire(page, "v1")
        await shows(page, "#runs-gist .alive", "Complete.")
        await page.fill("#event-tags", "app=web")
        await fire(page, "v2")
        await shows(page, "#runs-gist", re.compile('^.Complete.*event: "v2"'))
        await shows(page, "#runs-subject", "deploy with app=web")

        await page.reload()
        await shows(page, "#runs-gist", "Mixed: 1 ahead.")
        await counts(page, "#runs :is(.failed, .problem)", 0)

        await activate(page, "#events summary")
        await fire(page, "bad")
        await shows(page, "#runs-gist", "1 failed")
        await page.fill("#event-tags", "app=web")
        await fire(page, "v3")
        await shows(page, "#runs-result", "v3")
        await shows(page, "#runs-gist .failed", "Incomplete: 1 failed.")


@pytest.mark.parametrize(
    ("status", "card", "gist"),
    [(0, "Ended.*1 handled", "Complete."), (3, "Incomplete.*exit 3", "1 failed")],
)
async def test_a_handler_that_outlasts_the_wait_is_followed(page, tmp_path, status, card, gist):
    gate = tmp_path / "gate"
    async with handling("one", f"until test -e {gate}; do sleep 0.05; done; exit {status}") as one:
        await open_events(page, one)
        await page.evaluate("document.querySelector('#event-wait option').value = '500ms'")
        await fire(page, "v1")
        await shows(page, NEWEST, "Still running at")
        await shows(page, "#runs-gist", "In progress: 1 running. Some handlers have not ended")
        await counts(page, ":is(#runs, #receipts) .failed", 0)
        gate.touch()
        await shows(page, NEWEST, re.compile(card))
        await shows(page, "#runs-gist", gist)


@pytest.mark.parametrize("fault", [{"At": ago(3600)}, {"Stderr": "cannot start"}])
async def test_a_handler_that_hangs_or_cannot_start_is_a_fault(page, fault):
    run = {"State": "running", "Right": False, "ID": "a", "At": ago(0)} | fault
    answer = {"Reason": "bad", "Members": {"web-1": run}, "Retained": [], "Ahead": []}
    async with staged(2) as pool:
        pool.mark("deploy", 900)
        await page.route("**/event/receipts/*", lambda route: route.fulfill(json=answer))
        await page.goto(pool.url)
        await shows(page, "#runs-gist .failed", "Incomplete: 1 running.")


async def test_a_payload_keeps_its_lines_and_a_name_its_joiners(page):
    names = "می\u200cبینم", "👩\u200d💻"
    async with running() as agent:
        await open_events(page, agent)
        for name in names:
            await page.fill("#event-name", name)
            await page.fill("#event-payload", "a\nb")
            await page.keyboard.press("Shift+Enter")
            await page.keyboard.type("e\n")  # "e" is also a shortcut
            assert await page.text_content("#confirm-title") == f"Fire {name}?"
            assert await page.inner_text("#confirm-payload .output") == "a\nb\ne"
            await enter(page, "#confirm-name", name)
            await shows(page, NEWEST, re.compile(f"{name} a↵b↵e.*1 received"))
        await fire(page, "", "de\u200cploy")  # it could pass for "deploy"
        await shows(page, NEWEST, re.compile(r"deU\+200Cploy.*1 received"))
        events = (await agent.get("/v1/event/list")).json
        assert [(one["Name"], one["Payload"]) for one in events[:2]] == [
            (name, "YQpiCmU=") for name in names
        ]


async def test_the_dialog_counts_the_selected_members(page):
    async with invented() as (agent, others):
        others.join("web-1", "web-2", tags={"app": "web"})
        others.fail("web-2")
        await open_events(page, agent)
        await page.fill("#event-name", "deploy")
        for tags, text in (
            ("app=web", "This selects 2 members: web-1, web-2. Failed or left: 1."),
            ("app=wbe", "This selects no member."),
            ("app=web,zone=a", "This selects no member."),
        ):
            await enter(page, "#event-tags", tags)
            await shows(page, "#confirm-selection", text)
            await page.keyboard.press("Escape")


async def test_the_wan_view_counts_and_fires_in_the_lan(page):
    async with server("one", "dc1", bootstrap=True) as agent:
        await page.goto(f"{url_of(agent)}?wan=1")
        await activate(page, "#events summary")
        await page.fill("#event-name", "deploy")
        await enter(page, "#event-members", "one")
        await shows(page, "#confirm-selection", "This selects 1 member: one.")
        await enter(page, "#confirm-name", "deploy")
        await shows(page, NEWEST, re.compile("1 member selected.*1 received"))
        assert "wan" not in await page.text_content(NEWEST)  # as an unknown parameter


async def test_a_refusal_names_the_missing_right(page):
    async with running() as agent:
        await page.route(FIRES, lambda route: route.fulfill(status=403, body=refusal))
        await open_events(page, agent)
        for refusal, text in (  # noqa: B007 - the route reads it
            ("Permission denied", "Permission denied. A token needs event write on this name."),
            ("ACL not found", "or was revoked. A token needs event write on this name."),
        ):
            await fire(page, "v1")
            await shows(page, "#confirm-error", text)
            await page.keyboard.press("Escape")


async def test_a_narrow_page_scrolls_to_the_receipt_and_last_runs_trims_its_name(page):
    async with handling("one", "true") as agent:
        await page.set_viewport_size({"width": 340, "height": 500})
        await open_events(page, agent)
        await page.locator("#fire-form button").evaluate("at => at.scrollIntoView(false)")
        await fire(page, "v1")
        await expect(page.locator(f"{NEWEST} .group")).to_be_in_viewport()
        assert not await page.evaluate(OVERFLOWS)

        await activate(page, "#runs summary")
        async with page.expect_request(re.compile("/receipts/")) as asked:
            await enter(page, "#runs-name", " other ")
        assert "/receipts/other" in (await asked.value).url
