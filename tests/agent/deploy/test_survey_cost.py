"""The receipts of one named member cost the same in any pool, and beside any log."""

import pytest

from tests.support.counted_work import calls_of
from tests.support.invented import invented

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(("members", "events"), [(400, 0), (0, 400)])
@pytest.mark.parametrize("name", ["one", "gone"])
async def test_other_members_and_other_events_cost_nothing(name, members, events):
    async with invented("gone") as (agent, others):
        others.fail("gone")
        await agent.put("/v1/event/fire/deploy", b"v2")

        async def ask():
            answer = await agent.get(f"/v1/event/receipts/deploy?member={name}")
            assert list(answer.json["Members"]) == [name]

        before = await calls_of(ask)
        others.join(*(f"web-{number}" for number in range(members)))
        for _ in range(events):
            await agent.agent.user_events.sender.fire("tick")

        assert await calls_of(ask) < 1.1 * before
