"""The five stories on real agents. `test_explain.py` runs this file in its own network."""

from contextlib import AsyncExitStack, suppress

import pytest

from agent.commands.support.moments import local_moment
from gossip.stories import tell
from simulations.replay.replay import Replay
from tests.support.agents import eventually
from tests.support.browser import chromium, expect
from tests.support.playbook import PATIENCE, stage


@pytest.mark.timeout(400)
async def test_route_command_log_page_and_replay_tell_the_same_stories(tmp_path):
    async with stage(tmp_path) as play, AsyncExitStack() as stack:
        agent, page = play.observer, None
        with suppress(pytest.skip.Exception):  # without a browser, check the rest
            browser = await stack.enter_async_context(chromium(agent.http[0]))
            page = await browser.new_page()
            await page.goto(f"{agent.url}/ui/")

        async for _, change in play.stories():
            name, text = change["Member"], change["Text"]
            assert change in (await agent.call("GET", f"/v1/agent/members/{name}/history")).json()
            told, moment = await play.command("explain", name), local_moment(change["Time"])
            assert f"{moment[-8:]}  {text}\n" in told  # a date precedes it after midnight
            await eventually(lambda why=f'why="{text}"': why in agent.process.log.read_text())
            if page:
                await page.dispatch_event(f'#rows button[value="{name}"]', "click")
                await expect(page.locator("#history")).to_contain_text(text, timeout=PATIENCE * 1e3)
                await page.keyboard.press("Escape")

        texts = [one["Text"] for one in (await agent.call("GET", "/v1/agent/changes")).json()]
        await play.command("record", "save", str(tmp_path / "run.rec"))

    replay = Replay((tmp_path / "run.rec").read_bytes(), {})
    replay.run()
    assert replay.difference is None
    assert [tell(change).text for change in replay.earlier + replay.changes][: len(texts)] == texts
