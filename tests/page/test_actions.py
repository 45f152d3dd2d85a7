"""The page's two writes: it sends only what was confirmed, and reports what came of it."""

import asyncio
import re

import pytest

from tests.page.steps import activate, enter, handling, url_of
from tests.support.agents import running
from tests.support.browser import OVERFLOWS, counts, expect, shows
from tests.support.invented import invented

pytestmark = [pytest.mark.system, pytest.mark.asyncio(loop_scope="module")]

NEWEST = "#receipts > li:first-child"


async def open_events(page, agent):
    await page.goto(url_of(agent))
    await activate(page, "#events summary")


async def fire(page, payload):
    await page.fill("#event-name", "deploy")
    await enter(page, "#event-payload", payload)
    await enter(page, "#confirm-name", "deploy")


async def hold(page, pattern):
    """Return a queue of the matching requests. Each waits there, as at a paused agent."""
    held = asyncio.Queue()
    await page.route(re.compile(pattern), held.put)
    return held


async def names_of_events(agent):
    return [event["Name"] for event in (await agent.get("/v1/event/list")).json]


async def test_the_headline_follows_own_fires_and_marks_an_alarm_after_others(page, tmp_path):
    gate = tmp_path / "gate"
    command = f"while test -e {gate}; do sleep 0.05; done; grep -q good"
    async with handling("one", command) as agent:
        await agent.put("/v1/event/fire/deploy?receipts=handled", b"good-1")
        await open_events(page, agent)
        await shows(page, "#runs-gist", "Complete.")
        await fire(page, "bad")
        await shows(page, "#headline", "The last run went wrong at 1 member")

        await agent.put("/v1/event/fire/deploy?receipts=handled", b"good-2")
        await shows(page, "#headline", "but the event was fired again since")

        gate.touch()
        await page.select_option("#event-wait", label="do not wait")
        await fire(page, "good-3")
        await shows(page, "#runs-gist", "1 running")
        gate.unlink()
        await shows(page, "#runs-gist", re.compile('^.Complete.*"good-3"'))
        await shows(page, "#headline", "one is the only member")


async def test_an_alarm_names_the_button_that_updates_it(page):
    async with handling("one", "false") as agent:
        await agent.put("/v1/event/fire/deploy?receipts=handled")
        await page.goto(url_of(agent))
        await shows(page, "#reason", await page.text_content("#runs-form button"))


async def test_a_fire_is_reported_after_its_dialog_was_closed(page):
    async with running() as agent:
        held = await hold(page, "/event/fire/")
        await open_events(page, agent)
        await fire(page, "v1")
        await shows(page, "#confirm", "Closing this dialog does not take it back.")
        await activate(page, "#confirm [data-close]")
        await shows(page, NEWEST, re.compile("v1.*Sent."))
        await (await held.get()).abort("timedout")
        await shows(page, NEWEST, re.compile("v1.*It may have been fired."))

        await fire(page, "v2")
        await page.keyboard.press("Escape")
        await (await held.get()).fulfill(status=403, body="Permission denied")
        await shows(page, NEWEST, re.compile("v2.*Not fired. Permission denied"))

        await fire(page, "v3")
        await page.keyboard.press("Escape")
        await enter(page, "#event-payload", "v4")
        await (await held.get()).continue_()
        await shows(page, NEWEST, re.compile("v3.*1 received"))
        await expect(page.locator("#confirm-payload")).to_be_visible()
        await expect(page.locator("#event-payload")).to_have_value("v4")


async def test_one_confirmation_fires_one_event_however_often_it_is_sent(page):
    async with running() as agent:
        await page.add_init_script("delete Crypto.prototype.randomUUID")  # as over plain HTTP
        held = await hold(page, "/event/fire/")
        await open_events(page, agent)
        await fire(page, "v1")
        first = await held.get()
        await page.focus("#confirm-name")
        await page.keyboard.type(" \n")
        await expect(page.locator("#confirm-button")).to_be_disabled()
        assert held.empty()

        await first.fetch()  # the agent fires, but its answer is lost
        await first.abort("timedout")
        await shows(page, "#confirm-error", "did not answer")
        await activate(page, "#confirm-button")
        await (await held.get()).continue_()
        await shows(page, NEWEST, "1 received")
        await counts(page, "#receipts > li", 1)
        assert await names_of_events(agent) == ["deploy"]

        await fire(page, "v1")
        await (await held.get()).continue_()
        await shows(page, "#receipts > li", ["1 received"] * 2)
        assert await names_of_events(agent) == ["deploy", "deploy"]


async def test_the_name_is_trimmed_and_the_payload_is_confirmed_as_text(page):
    async with running() as agent:
        await page.set_viewport_size({"width": 390, "height": 800})
        await open_events(page, agent)
        await enter(page, "#event-name", "  ")
        await shows(page, "#fire-error", "Enter the name")
        await page.fill("#event-name", " deploy ")
        await enter(page, "#event-payload", "W" * 5000)
        await shows(page, "#confirm-payload", re.compile("5,000 bytes.*W…$"))
        await expect(page.locator("#confirm-button")).to_be_in_viewport()
        assert not await page.locator("#confirm").evaluate("at => at.scrollWidth > at.clientWidth")
        assert not await page.evaluate(OVERFLOWS)

        await page.keyboard.press("Escape")
        await enter(page, "#event-payload", "<b>v2</b>\u202e")
        await shows(page, "#confirm-payload", "<b>v2</b>U+202E")
        await expect(page.locator("#confirm-name")).to_be_focused()
        await enter(page, "#confirm-name", "deploy")
        await shows(page, NEWEST, "1 received")
        assert await names_of_events(agent) == ["deploy"]


async def test_only_a_member_that_is_still_gone_is_removed(page):
    async with invented("web") as (agent, others):
        others.fail("web")
        held = await hold(page, "/force-leave/")
        await page.goto(f"{url_of(agent)}?member=web")
        await activate(page, "#forget")
        others.join("web")
        await enter(page, "#confirm-name", "web")
        await shows(page, "#confirm-error", "It has returned, and was not removed.")
        assert held.empty()

        others.fail("web")
        await activate(page, "#confirm-button")
        removal = await held.get()
        await page.keyboard.press("Escape")
        await removal.fulfill(status=403, body="Permission denied")
        await expect(page.locator("#confirm-error")).to_be_visible()
        await shows(page, "#confirm-error", "Permission denied")


async def test_the_member_list_has_the_focus_after_a_removal(page):
    async with invented("web") as (agent, others):
        others.fail("web")
        await page.goto(url_of(agent))
        await activate(page, '#rows [value="web"]')
        await activate(page, "#forget")
        await enter(page, "#confirm-name", "web")
        await counts(page, '#rows [value="web"], dialog[open]', 0)
        await expect(page.locator("#members")).to_be_focused()


async def test_the_panel_keeps_the_focus_after_a_refused_removal_and_back_closes_both(page):
    async with invented("web") as (agent, others):
        others.fail("web")
        await page.goto(url_of(agent))
        await activate(page, '#rows [value="web"]')
        await activate(page, "#forget")
        others.join("web")
        await enter(page, "#confirm-name", "web")
        await shows(page, "#confirm-error", "It has returned")
        await expect(page.locator("#forget")).to_be_hidden()
        await page.keyboard.press("Escape")
        await expect(page.locator("#close-member")).to_be_focused()

        others.fail("web")
        await activate(page, "#forget")
        await page.go_back()
        await counts(page, "dialog[open]", 0)
        await expect(page.locator('#rows [value="web"]')).to_be_focused()


async def test_the_member_list_has_the_focus_after_a_filtered_row_has_gone(page):
    async with invented("web") as (agent, others):
        others.fail("web")
        await page.goto(f"{url_of(agent)}?find=status:failed")
        await page.focus('#rows [value="web"]')
        others.join("web")
        await counts(page, "#rows tr", 0)
        await expect(page.locator("#members")).to_be_focused()
