"""The five stories on real agents. `test_explain.py` runs this file in its own network."""

import pytest

from tests.support.agents import eventually
from tests.support.playbook import PATIENCE, stage


@pytest.mark.timeout(400)
async def test_route_command_and_log_tell_the_same_stories(tmp_path):
    async with stage(tmp_path) as play:
        log = play.observer.process.log
        async for story, change in play.stories():
            name, text = change["Member"], change["Text"]
            history = await play.observer.call("GET", f"/v1/agent/members/{name}/history")
            assert change in history.json()
            told = await play.command("explain", "-ask", name)
            print(told)
            assert f"{change['Time'][11:21]}  {text}\n" in told
            await eventually(lambda text=text: f'why="{text}"' in log.read_text(), seconds=PATIENCE)
            if story in {"paused", "deaf"}:
                await play.recover()
                print(await play.command("explain", "-ask", name))
        print(log.read_text())
