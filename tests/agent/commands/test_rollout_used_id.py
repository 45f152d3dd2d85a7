"""A rollback with ``-batch -retain`` needs a new ID, also for ``user:`` handlers. In virtual time."""

import asyncio
from contextlib import AsyncExitStack
from uuid import uuid4

import pytest

from tests.agent.commands.test_rollout_health import ALL, Fleet

pytestmark = [pytest.mark.virtual_time, pytest.mark.slow]


@pytest.fixture
async def fleet(tmp_path, monkeypatch):
    async with AsyncExitStack() as stack:
        fleet = Fleet(stack, tmp_path, kind="user")
        monkeypatch.setattr("agent.watches.script.run_program", fleet.handle)
        for name in ("ci", *ALL):
            await fleet.start(name)
        yield fleet


async def fire(fleet, selector, payload=b"v3"):
    path = f"/v1/event/fire/deploy?{selector}&receipts=handled"
    assert (await fleet.agents["ci"].put(path, payload)).json["Receipts"]["Complete"]
    fleet.ran.clear()


@pytest.mark.parametrize(
    ("selector", "has_joined_since"), [("where=app=w", False), ("member=w3", True)]
)
async def test_a_rollback_with_the_old_id_is_refused_and_a_new_id_works(
    fleet, selector, has_joined_since
):
    await fleet.roll_out("")
    await fire(fleet, selector)
    if has_joined_since:
        await fleet.start("newcomer")
        fleet.agents["ci"] = fleet.agents["newcomer"]

    status, text, document = await fleet.roll_out("-retain")

    assert (status, fleet.ran, document["Resume"]) == (1, [], None), text
    assert "has been replaced or forgotten since. To fire it again, use a new ID" in text
    assert not fleet.agents["ci"].agent.cluster.internals.retained_events.table.events("deploy")
    status, text, document = await fleet.roll_out("-retain", ident=uuid4())
    assert (status, fleet.ran, document["Retained"]) == (0, ALL, True), text


async def test_without_retain_a_resume_goes_past_other_payloads(fleet):
    fleet.on_deploy["w2"] = lambda: asyncio.sleep(10)
    assert (await fleet.roll_out("-wait=2s")).status == 2
    await fire(fleet, "member=w1")

    status, text, _ = await fleet.roll_out("-wait=20s")

    assert (status, fleet.ran) == (0, ["w3"]), text


async def test_a_rollout_that_nothing_has_replaced_can_be_repeated(fleet):
    await fleet.roll_out("-retain")
    await fire(fleet, "member=w1", b"v2")

    status, text, document = await fleet.roll_out("-retain")

    assert (status, fleet.ran, document["Retained"]) == (0, [], True), text


async def test_a_canary_can_be_widened_to_members_with_another_payload(fleet):
    await fleet.roll_out("", "-member=w1")
    await fire(fleet, "member=w2")

    for ran in (["w2", "w3"], []):
        status, text, document = await fleet.roll_out("-retain")

        assert (status, fleet.ran, document["Retained"]) == (0, ran, True), text
        fleet.ran.clear()


async def test_a_later_canary_on_other_members_does_not_keep_it_from_being_retained(fleet):
    await fleet.roll_out("")
    await fire(fleet, "member=w3")

    status, text, document = await fleet.roll_out("-retain", "-member=w1 -member=w2")

    assert (status, fleet.ran, document["Retained"]) == (0, [], True), text
