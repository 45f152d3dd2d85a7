"""What the agent says about a copied or moved data directory, and how its events are adopted."""

import logging
from contextlib import suppress
from uuid import UUID

import pytest

from gossip.errors import JoinError
from tests.agent.acl.test_own_tokens import CI, STRONG, TOKENS, WEAK
from tests.agent.http.api.test_last_runs import last_runs
from tests.agent.http.api.test_retained import fill_disk, join, listed, no_waits  # noqa: F401
from tests.support.agents import running
from tests.support.firing import fire
from tests.support.handlers import handling

pytestmark = pytest.mark.slow


@pytest.fixture
async def moved(tmp_path):
    async with running("moved", data_dir=str(tmp_path), datacenter="staging") as agent:
        await fire(agent, "config?retain", b"v1")
    async with running("moved", data_dir=str(tmp_path), http_tokens=TOKENS) as agent:
        yield agent


async def overview(agent):
    return (await agent.get("/v1/agent/overview")).json


@pytest.mark.parametrize(("action", "retained"), [("adopt", 1), ("discard", 0)])
async def test_events_are_shown_as_aside_until_somebody_decides(moved, one, action, retained):
    await join(moved, one)
    async with handling(one, "latest:deploy=true"):
        await fire(one, "deploy?receipts=handled&member=one", b"v2")
        before = await listed(moved)
        receipts = await last_runs(one, "deploy?member=one")
        assert (before["Events"], before["Complete"], receipts["Complete"]) == ([], False, False)
        assert 'at moved: its datacenter has changed from "staging"' in receipts["Warnings"][0]
        assert "gossip events -adopt" in (await overview(moved))["Next"]

        answer = await moved.put(f"/v1/event/aside/{action}")

        after = await listed(moved)
        assert answer.json["Events"] == before["Aside"] != []
        assert (len(after["Events"]), after["Complete"]) == (retained, True)
        assert (await last_runs(one, "deploy?member=one"))["Complete"]
        assert (await overview(moved))["State"] != "aside"


@pytest.mark.parametrize("action", ["adopt", "discard"])
async def test_a_request_for_only_some_events_changes_nothing(moved, action):
    for query in ("name=deploy", "where=app=web", "dc=other"):
        assert (await moved.put(f"/v1/event/aside/{action}?{query}")).status == 400
    assert (await moved.put(f"/v1/event/aside/{action}?token={CI.secret}")).status == 403
    assert (await listed(moved))["Aside"]


async def test_a_token_sees_only_its_own_events_and_members(moved):
    answer = (await moved.get(f"/v1/event/retained?token={WEAK.secret}")).json
    assert (answer["Aside"], answer["Complete"]) == ([], False)
    assert "moved" not in answer["Warnings"][0]


async def test_the_token_that_adopts_is_named(moved, caplog):
    caplog.set_level(logging.INFO)
    (event,) = (await moved.put(f"/v1/event/aside/adopt?token={STRONG.secret}")).json["Events"]
    assert f"adopted name=config id={event['ID']} token_name=strong" in caplog.text


async def test_an_adoption_that_is_not_stored_is_an_error(moved, tmp_path, monkeypatch):
    fill_disk(monkeypatch, tmp_path)
    assert (await moved.put("/v1/event/aside/adopt")).status == 500


async def test_a_run_from_before_a_move_counts_only_if_the_new_pool_has_its_event(one, tmp_path):
    settings = {"data_dir": str(tmp_path)}
    async with running("a", datacenter="old", **settings) as a, handling(a, "latest:deploy=true"):
        event = await fire(a, "deploy?receipts=handled", b"v1")
    async with running("a", **settings) as a, handling(a, "latest:deploy=true"):
        assert (await last_runs(a))["Members"]["a"]["State"] == "none"
        await fire(one, f"deploy?id={event['ID']}", b"v1")
        await join(a, one)
        assert (await last_runs(one))["Members"]["a"]["State"] == "handled"


async def test_a_lone_agent_says_that_its_stored_keyring_wins(tmp_path):
    for key, is_ignored in (("A" * 32, False), ("B" * 32, True)):
        async with running(data_dir=str(tmp_path), encrypt=key) as agent:
            assert ("stored keyring" in (await overview(agent))["Reason"]) is is_ignored


async def test_a_lone_agent_names_a_copied_node_id():
    node_id = str(UUID(int=1))
    async with running(node_id=node_id) as one, running("copy", node_id=node_id) as copy:
        with suppress(JoinError):
            await copy.agent.join(one.gossip)
        assert "conflicting node ID" in (await overview(copy))["Reason"]
