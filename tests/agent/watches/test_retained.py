"""Retained events at an agent: the HTTP API, selectors, and handlers that fail or are interrupted."""

import json

import pytest

from gossip.handlers import runner
from gossip.handlers.event_reader import MAX_REPEATS
from gossip.retained import retained_events
from tests.support.agents import eventually, running
from tests.support.firing import ID, fire, refused_id
from tests.support.handlers import handling, query_watch


@pytest.fixture(autouse=True)
def no_waits(monkeypatch):
    monkeypatch.setattr(retained_events, "SETTLE", 0)
    monkeypatch.setattr(retained_events, "ALWAYS_ALONE_WAIT", 0)


async def receipts(one):
    return (await one.get("/v1/event/receipts/deploy")).json


async def completes(one):
    async def is_complete():
        return (await receipts(one))["Complete"]

    await eventually(is_complete)


@pytest.mark.parametrize("selector", ["service=web&tag=blue", "service=web&member-tag=dc=^dc"])
async def test_a_member_runs_it_when_it_gets_the_service(one, tmp_path, selector):
    async with handling(one, f"latest:deploy=cat >>{tmp_path}/ran"):
        assert (await fire(one, f"deploy?retain&{selector}", b"v2"))["Retained"]
        await fire(one, "deploy?retain&member=on", b"for another")
        await one.put("/v1/agent/service/register", b'{"Name": "web", "Tags": ["blue"]}')
        await completes(one)
    assert (tmp_path / "ran").read_text() == "v2\n"
    assert (await one.get("/v1/event/list")).json == []


async def test_a_member_is_behind_until_its_handler_can_start(one, tmp_path, monkeypatch):
    monkeypatch.setattr(runner, "FIRST_PAUSE", 0.01)
    await fire(one, "deploy?retain", b"v2")
    async with handling(one, f"latest:deploy={tmp_path}/install") as watches:
        await eventually(lambda: watches.runs()["not_started"] > 1)
        assert (await receipts(one))["Behind"] == ["one"]
        (tmp_path / "install").symlink_to("/bin/true")
        await completes(one)
        assert watches.runs()["handled"] == 1


@pytest.mark.parametrize(("idempotent", "runs"), [(False, 1), (True, 1 + MAX_REPEATS)])
async def test_an_interrupted_run_is_repeated_only_for_an_idempotent_watch(
    tmp_path, idempotent, runs
):
    ran = tmp_path / "ran"
    ran.touch()
    script = f"! grep -q deploy || {{ printf x >>{ran}; exec sleep 99; }}"
    watch = query_watch(
        type="event", name="deploy", latest=True, idempotent=idempotent, handler=script
    )
    settings = {"data_dir": str(tmp_path / "data")}
    async with running(**settings) as one:
        await fire(one, "deploy?retain", b"v2")
    for count in range(1, runs + 1):
        async with running(**settings) as one, handling(one, watch):
            await eventually(lambda count=count: len(ran.read_text()) == count)
    async with running(**settings) as one, handling(one, watch):
        answer = await receipts(one)
    assert (answer["Members"]["one"]["State"], answer["Behind"]) == ("failed", [])


async def test_selectors_count_in_any_order_and_a_retry_does_not_undo_forgetting(one):
    first = f"deploy?retain&id={ID}&where=a=1&where=b=2&node=x&node=y"
    await fire(one, first, b"v1")
    assert await refused_id(one, first, b"another payload")
    assert '"v1"' in (await fire(one, "deploy", b"v2"))["Warning"]
    target = "/v1/event/retained/deploy?node=y&node=x&where=b=2&where=a=1"
    assert json.loads((await one.ask("DELETE", target)).body)["ID"] == ID
    assert (await one.ask("DELETE", target)).status == 404
    assert not (await fire(one, first, b"v1"))["Retained"]
    assert (await one.get("/v1/event/retained")).json["Events"] == []


@pytest.mark.parametrize(
    ("settings", "query", "status", "cause"),
    [
        ({"event_retention": 0}, "", 400, "event_retention is 0"),
        ({}, "&large", 400, "size of an ordinary one"),
        ({}, "&where=a=" + "x" * 800, 400, "768 bytes"),
        ({"retry_join": ("127.0.0.1:1",)}, "&receipts&wait=10ms", 503, "not joined"),
    ],
    ids=["no retention", "large", "long selector", "not joined"],
)
async def test_a_refused_event_is_not_fired(settings, query, status, cause):
    async with running(**settings) as one:
        answer = await one.put(f"/v1/event/fire/deploy?retain{query}")
        assert (answer.status, cause in answer.text) == (status, True)
        assert one.agent.cluster.feed.size == 0
