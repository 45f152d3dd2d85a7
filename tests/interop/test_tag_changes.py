"""The stored changes of tags survive a kill, and the previous release ignores them."""

import json

import pytest

from simulations.local.agent import DEFAULT_COMMAND, our_agent
from tests.support.rollouts import WITHIN

pytestmark = pytest.mark.interop


async def test_a_downgrade_ignores_the_changes_and_the_next_upgrade_has_them(
    previous_release, ports, tmp_path
):
    async def run(command, **wanted):
        """Start an agent, set some tags, and kill it. Return the app with which it started."""
        one = our_agent(
            "one",
            ports=ports,
            folder=tmp_path,
            server=False,
            command=command,
            arguments=["-tag=app=db"],
            fork=True,
        )
        try:
            await one.restart(WITHIN)
            (member,) = await one.member_table()
            if wanted:
                await one.call("PUT", "/v1/agent/tags", json.dumps({"Tags": wanted}).encode())
            await one.process.kill()
        finally:
            await one.process.close()
        return member["Tags"]["app"]

    assert await run(DEFAULT_COMMAND, app="web") == "db"
    assert await run(previous_release, app="old") == "db"
    assert await run(DEFAULT_COMMAND) == "web"
