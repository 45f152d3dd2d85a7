"""A downgrade to the previous release, which has no consumers, and the return from it."""

import pytest

from simulations.local.agent import our_agent
from tests.support.consumers import shown

pytestmark = pytest.mark.interop


async def test_it_runs_nothing_for_a_consumer_and_leaves_its_position(
    previous_release, ports, tmp_path
):
    ran = tmp_path / "ran"

    async def session(*requests, **options):
        agent = our_agent("web", ports=ports, folder=tmp_path, server=False, **options)
        try:
            await agent.start()
            await agent.ready(60)
            answers = [await agent.call(*request) for request in requests]
            await agent.process.stop(60)
        finally:
            await agent.process.close()
        return answers[-1].json()

    await session(
        ("PUT", "/v1/event/consumer/shop?name=drop"), ("PUT", "/v1/event/fire/drop", b"one")
    )
    fired = await session(
        ("PUT", "/v1/event/fire/drop?receipts=handled", b"two"),
        command=previous_release,
        arguments=[f"-event-handler=user:drop=cat >>{ran}"],
    )
    page = await session(("GET", "/v1/event/feed?consumer=shop"))

    assert fired["Receipts"]["Complete"]
    assert ran.read_text() == "two\n"
    assert shown(page) == ["one", "two"]
