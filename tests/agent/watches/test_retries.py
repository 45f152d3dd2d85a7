"""A handler that never got its input is tried again, and one that holds up events is named."""

import asyncio
import json
from itertools import pairwise

import pytest

from agent.net.dial import Dialer, DialError
from gossip.handlers import runner
from tests.agent.watches.test_missed import counts, fire
from tests.agent.watches.test_watches import plan, receiving, shell, told, watching
from tests.support.agents import eventually, running
from tests.support.event_logs import miss, receive_plain
from tests.support.firing import ID, state
from tests.support.handlers import handling

pytestmark = pytest.mark.slow


class Outage:
    """Refuses the connections of webhooks, or lets them hang, until `kind` is cleared."""

    def __init__(self):
        self.kind = "refused"
        self.attempts = []


@pytest.fixture
def outage(monkeypatch):
    async def connect(*arguments):
        outage.attempts.append(asyncio.get_running_loop().time())
        if outage.kind == "hangs":
            await asyncio.Event().wait()
        if outage.kind:
            raise DialError("dial tcp: connect: connection refused")
        return await real(*arguments)

    outage, real = Outage(), Dialer.connect
    monkeypatch.setattr(Dialer, "connect", connect)
    return outage


def received(receiver):
    """Return the names and the losses of each request."""
    return [
        ("".join(event["Name"] for event in json.loads(body)), got["x-gossip-events-missed"])
        for _, got, body in receiver.requests
    ]


async def seen(one):
    """Return the overview and the metrics."""
    metrics = await one.get("/v1/agent/metrics")
    gauges = {gauge["Name"]: gauge["Value"] for gauge in metrics.json["Gauges"]}
    overview = (await one.get("/v1/agent/overview")).json
    return overview, gauges["gossip.handler_oldest_event_age_seconds"]


@pytest.mark.virtual_time
@pytest.mark.parametrize("kind", ["refused", "hangs"])
async def test_an_unreachable_webhook_is_named_and_gets_all_events_in_order(outage, caplog, kind):
    caplog.set_level("INFO")
    outage.kind = kind
    async with running() as one, receiving() as receiver:
        await miss(one, "far", 1, 2)
        await fire(one, "a")
        await miss(one, "far", 3, 3)
        async with watching(one, receiver.plan()):
            assert await state(one, f"b?id={ID}&receipts=handled&wait=1s") == ("running", None)
            await asyncio.sleep(55)
            assert (await seen(one))[0]["State"] == "alone"
            await asyncio.sleep(60)
            overview, age = await seen(one)
            outage.kind = ""
            await asyncio.sleep(30)
            assert await state(one, f"b?id={ID}&receipts=handled") == ("handled", None)
            after, age_after = await seen(one)

    assert received(receiver) == [("a", "2"), ("b", "1")]
    assert (overview["State"], after["State"]) == ("handler", "alone")
    assert overview["Headline"].endswith("holds up events: all events by HTTP to 127.0.0.1")
    assert "cannot be started or reached" in overview["Reason"]
    assert (round(age), age_after) == (116, 0)
    assert caplog.text.count("handler holds up") == caplog.text.count("no longer holds up") == 1
    assert "s3cret" not in caplog.text + str(overview)
    pauses = [round(b - a, 1) - 10 * (kind == "hangs") for a, b in pairwise(outage.attempts)]
    assert pauses[:6] == [0.5, 1, 2, 4, 8, 15]


@pytest.mark.virtual_time
async def test_a_hung_webhook_is_named():
    async with running() as one, receiving(b"") as receiver:
        await fire(one, "a")
        async with watching(one, receiver.plan(timeout="5m")):
            await asyncio.sleep(61)
            assert "it is still running" in (await seen(one))[0]["Reason"]


@pytest.mark.virtual_time
async def test_an_event_that_expires_during_the_attempts_is_missed(outage, caplog):
    async with (
        running(event_retention=100.0) as one,
        receiving() as receiver,
        watching(one, receiver.plan()) as watches,
    ):
        await fire(one, "a")
        await asyncio.sleep(50)
        await fire(one, "b")
        await asyncio.sleep(51)
        assert counts(caplog.text) == [1]
        outage.kind = ""
        await eventually(lambda: watches.runs()["handled"], within=30)

    assert received(receiver) == [("b", "1")]


@pytest.mark.parametrize("kind", ["refused", "hangs"])
async def test_a_stop_before_the_request_is_sent_is_no_interruption(tmp_path, outage, kind):
    outage.kind, data = kind, str(tmp_path)
    async with receiving() as receiver:
        async with running(data_dir=data) as one:
            await miss(one, "far", 1, 2)
            await fire(one, "a")
            async with handling(one, receiver.plan()):
                await eventually(lambda: outage.attempts)
        outage.kind = ""
        async with running(data_dir=data) as one, handling(one, receiver.plan()):
            await eventually(lambda: receiver.requests)

    assert received(receiver) == [("a", "2")]


async def test_a_key_watch_gets_the_newest_value_when_its_webhook_is_back(leader, outage):
    async with receiving() as receiver:
        config = {"path": f"http://127.0.0.1:{receiver.port}/"}
        watch = plan("key", key="k", handler_type="http", http_handler_config=config)
        await leader.put("/v1/kv/k", b"1")
        async with watching(leader, watch):
            await eventually(lambda: outage.attempts)
            await leader.put("/v1/kv/k", b"2")
            tried = len(outage.attempts)
            await eventually(lambda: len(outage.attempts) > tried)
            outage.kind = ""
            await eventually(lambda: receiver.requests)

    assert [json.loads(body)["Value"] for _, _, body in receiver.requests] == ["Mg=="]


async def test_a_missing_script_gets_member_events_and_user_events_later(
    one, tmp_path, monkeypatch
):
    monkeypatch.setattr(runner, "LAST_PAUSE", 0.05)
    file, script, send = tmp_path / "told", tmp_path / "script", one.agent.user_events.sender
    async with handling(one, str(script)) as watches:
        await eventually(lambda: watches.runs()["not_started"] > 1)
        await send.fire("a")
        await send.fire_serf("b")
        ready = tmp_path / "ready"
        ready.write_text(f"#!/bin/sh\necho ${{SERF_USER_EVENT:-$SERF_EVENT}} >>{file}")
        ready.chmod(0o700)
        ready.rename(script)
        await eventually(lambda: watches.runs()["handled"] == 3)

    assert file.read_text().split() == ["member-join", "a", "b"]


async def test_without_retention_one_attempt_is_made(tmp_path, caplog):
    async with running(event_retention=0.0) as one, handling(one, str(tmp_path / "absent")):
        assert await state(one, "a?receipts=handled") == ("failed", None)
        await eventually(lambda: counts(caplog.text) == [1, 1])


async def test_handlers_get_the_id_origin_and_time_that_the_feed_shows(one, tmp_path):
    watched, handled = tmp_path / "watched", tmp_path / "handled"
    show = 'echo "[\\"$GOSSIP_EVENT_ID\\",\\"$GOSSIP_EVENT_ORIGIN\\",\\"$GOSSIP_EVENT_FIRED_AT\\"]"'
    await receive_plain(one, 1, "plain")
    await fire(one, "a")
    async with handling(one, shell(f"{show} >>{watched}"), f"user={show} >>{handled}"):
        await eventually(lambda: told(watched) and len(told(handled)) == 2)
    entries = (await one.get("/v1/event/feed?after=")).json["Entries"]

    shown = [[entry[key] or "" for key in ("ID", "Origin", "FiredAt")] for entry in entries]
    assert (told(handled), told(watched)) == (shown, shown[1:])
