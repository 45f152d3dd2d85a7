"""A retry at a newcomer whose name does not fit in the first event's parts."""

import uuid
from contextlib import AsyncExitStack

import pytest

from tests.support.agents import eventually, running

pytestmark = pytest.mark.virtual_time


@pytest.mark.parametrize("older", [1, 2])
async def test_the_copy_may_exceed_the_size_of_an_ordinary_event(older):
    *names, new_name = (letter * 60 for letter in "abc"[: older + 1])
    target = f"/v1/event/fire/deploy?retain&receipts&where=app=w&id={uuid.UUID(int=1)}"
    async with AsyncExitStack() as stack:

        async def start(name):
            return await stack.enter_async_context(running(name, tags={"app": "w"}))

        first, *others = [await start(name) for name in names]
        for other in others:
            await other.agent.join(first.gossip)
        await eventually(lambda: len(first.agent.cluster.members()) == older)
        fired = (await first.put(target, b"x" * 320)).json
        new = await start(new_name)
        await new.agent.join(first.gossip)

        answer = await new.put(target, b"x" * 320)

        assert answer.status == 200, answer.text
        retry = answer.json
        assert retry["Selection"]["Events"] == fired["Selection"]["Events"] == older
        assert retry["Receipts"]["Complete"]
        assert sorted(retry["Receipts"]["Members"]) == [*names, new_name]
