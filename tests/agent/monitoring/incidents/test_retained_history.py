"""The history lists the retained events, also those that newer ones have replaced."""

import asyncio
import json
import re
import shutil
import uuid
from base64 import b64decode, b64encode
from contextlib import asynccontextmanager

import pytest

from agent.cli import main
from agent.monitoring.incidents import retained
from agent.monitoring.incidents.ledger import RETENTION
from agent.monitoring.incidents.retained import RetainedHistory, SeenEvent
from gossip.wire.retained import EventSelector, RetainedEvent
from tests import ROOT
from tests.agent.http.api.test_last_runs import step
from tests.support.agents import eventually, running
from tests.support.firing import fire

pytestmark = pytest.mark.slow

NOW = 1_800_000_000.0
SAMPLE = ROOT / "tests/data/retained-history-1"


@asynccontextmanager
async def watching(name="one", **settings):
    async with running(name, **settings) as agent:
        await agent.monitor.incidents.start()
        yield agent


async def payloads(agent, query=""):
    events = (await agent.get(f"/v1/agent/history?{query}")).json["Retained"]
    return [one["Payload"] and b64decode(one["Payload"]) for one in events]


def event(name, fired_at):
    return RetainedEvent(name, b"v1", str(uuid.UUID(int=int(fired_at))), 1, fired_at=fired_at)


async def roll_out(agent, payload):
    ident = str(uuid.uuid4())
    started = await step(agent, "start", payload, ID=ident)
    assert (await step(agent, "finish", payload, "?retain", **started | {"ID": ident}))["Retained"]


async def test_a_quick_rollback_is_listed_between_two_rollouts(capsys):
    async with watching() as one:
        await roll_out(one, b"v1")
        await fire(one, "deploy?retain&where=dc=dc1", b"v2")
        await roll_out(one, b"v3")
        assert await asyncio.to_thread(main, ["history", f"-http-addr=127.0.0.1:{one.port}"]) == 0

    out = capsys.readouterr().out
    assert re.findall(r'(\w+) +deploy "(v\d)"', out) == [
        ("rollout", "v1"),
        ("retained", "v2"),
        ("rollout", "v3"),
    ]
    assert 'deploy "v2" (-where=dc=dc1)\n' in out


@pytest.mark.virtual_time
@pytest.mark.parametrize(("retention", "first"), [(3600, b"secret-1"), (0, None)])
async def test_the_events_of_another_agent_outlast_a_restart(tmp_path, retention, first):
    settings = {"data_dir": str(tmp_path), "event_retention": retention}
    async with running("sender") as sender:
        async with watching(**settings) as one:
            await one.agent.join(sender.gossip)
            for payload in (b"secret-1", b"secret-2"):
                await fire(sender, "deploy?retain", payload)
                await asyncio.sleep(1)
            assert await payloads(one) == [b"secret-1", b"secret-2"]
            await one.agent.leave()
        async with watching(**settings) as one:
            await one.agent.join(sender.gossip)
            await eventually(one.agent.cluster.internals.retained_events.table.events)
            assert await payloads(one) == [first, b"secret-2"]

    stored = (tmp_path / "events/retained-history").read_bytes()
    assert (b64encode(b"secret-2") in stored) == bool(retention)


@pytest.mark.virtual_time
async def test_a_token_and_a_member_narrow_the_list():
    acl = {"acl_datacenter": "dc1", "acl_default_policy": "deny", "acl_master_token": "root"}
    rules = 'agent "" {policy="read"} event "deploy" {policy="read"}'
    async with watching(bootstrap=True, server=True, **acl) as one:
        await one.put("/v1/acl/create?token=root", json.dumps({"ID": "t", "Rules": rules}).encode())
        await fire(one, "deploy?retain&token=root&member=other", b"v1")
        await asyncio.sleep(1)
        await fire(one, "password?retain&token=root", b"secret")

        assert await payloads(one, "token=root") == [b"v1", b"secret"]
        assert await payloads(one, "token=t") == [b"v1"]
        assert await payloads(one, "token=root&member=one") == [b"secret"]


@pytest.mark.virtual_time
async def test_a_move_sets_the_events_of_the_old_pool_aside(tmp_path):
    async with watching(data_dir=str(tmp_path)) as one:
        await fire(one, "deploy?retain", b"v1")
    async with watching(data_dir=str(tmp_path), datacenter="dc2") as one:
        assert await payloads(one) == []
    assert (tmp_path / "events/retained-history.aside-1").exists()


def test_a_frequent_name_displaces_only_its_own_events(monkeypatch):
    monkeypatch.setattr(retained, "MAX_EVENTS", 3)
    history = RetainedHistory(lambda: NOW, stores_payloads=True)

    history.note([event("deploy", NOW - 9), *(event("beat", NOW - ago) for ago in (3, 2, 1))])

    assert [NOW - one.at for one in history.since(0)] == [9, 2, 1]


async def test_version_1_of_the_file_is_read(tmp_path):
    history = RetainedHistory(lambda: NOW, stores_payloads=True)
    await history.open(shutil.copyfile(SAMPLE, tmp_path / "file"))
    await history.close()

    assert history.since(0) == [
        SeenEvent("deploy", "a", NOW - 60, NOW - 60, is_rollout=True),
        SeenEvent("deploy", "b", NOW + 5, NOW, EventSelector(where=("app=web",)), payload=b"v2"),
    ]


@pytest.mark.parametrize(("later", "stores_payloads"), [(RETENTION + 1, True), (0, False)])
async def test_payloads_leave_the_disk_with_age_or_a_retention_of_0(
    tmp_path, later, stores_payloads
):
    path = shutil.copyfile(SAMPLE, tmp_path / "file")
    history = RetainedHistory(lambda: NOW + later, stores_payloads=stores_payloads)
    await history.open(path)
    history.expire()
    await history.close()

    assert b64encode(b"v2") not in path.read_bytes()
