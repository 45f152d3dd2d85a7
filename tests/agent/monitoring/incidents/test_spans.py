"""Each member of a group keeps its own start, end and cause, also across a restart of the agent."""

import asyncio
import json

import pytest

from agent.monitoring.incidents.incident import Span
from agent.monitoring.incidents.open_entries import MAX_EVIDENCE
from agent.monitoring.incidents.rendering import narrowed
from agent.monitoring.incidents.spans import spans_of
from agent.monitoring.incidents.stored import Stored
from gossip.swim.evidence import Tcp
from simulations.virtual.machine import VirtualMachine
from tests import ROOT
from tests.agent.monitoring.incidents.test_history import SETTLED, entries, seconds, watching

pytestmark = pytest.mark.slow

ENDED = "its process ended"
HUNG = "its process did not run, or far too slowly"


def spans(entry):
    """Return each member's length, or None while it is down, and its cause."""
    return {
        one["Member"]: (one["End"] and round(seconds(one)), one["Cause"]) for one in entry["Spans"]
    }


async def fail_in_turn(others, *names):
    """Let the second member hang for 12 s, and each other one crash for 7 s."""
    for index, name in enumerate(names):
        others.fail(name, tcp=Tcp.SILENT if index == 1 else Tcp.REFUSED)
        await asyncio.sleep(12 if index == 1 else 7)
        others.join(name)
        await asyncio.sleep(20)


@pytest.mark.virtual_time
async def test_failures_one_after_another_keep_their_own_times_and_causes():
    async with watching(*"abcd") as (agent, others):
        await fail_in_turn(others, *"abc")
        (entry,) = await entries(agent)

    assert spans(entry) == {"a": (7, ENDED), "b": (12, HUNG), "c": (7, ENDED)}
    assert round(seconds(entry)) == 66
    assert "process" not in entry["Reason"]


@pytest.mark.virtual_time
async def test_members_that_fail_together_end_one_by_one_across_a_restart(tmp_path):
    names = [f"w{number:02}" for number in range(MAX_EVIDENCE + 2)]
    first, second, *rest, last = names
    async with watching(*names, data_dir=str(tmp_path)) as (agent, others):
        others.fail(first, second, *rest, tcp=Tcp.REFUSED)
        others.fail(last, tcp=Tcp.SILENT)
        await asyncio.sleep(10)
        others.join(first)
        await asyncio.sleep(10)
    async with watching(second, data_dir=str(tmp_path)) as (agent, others):
        (entry,) = await entries(agent)

    down = dict.fromkeys(rest, (None, ENDED)) | {last: (None, HUNG)}
    assert spans(entry) == {first: (10, ENDED), second: (20, ENDED), **down}
    assert [one["Member"] for one in entry["Spans"] if not one["EndSeen"]] == [second]


@pytest.mark.virtual_time
async def test_a_span_keeps_its_length_when_the_clock_is_set(monkeypatch):
    async with watching(*"abcde") as (agent, others):
        others.fail(*"abcd", tcp=Tcp.REFUSED)
        await asyncio.sleep(10)
        others.join("a")
        await asyncio.sleep(1)
        wall = VirtualMachine.wall
        monkeypatch.setattr(VirtualMachine, "wall", lambda self: wall(self) + 3600)
        (entry,) = await entries(agent)

    assert spans(entry)["a"] == (10, ENDED)


@pytest.mark.virtual_time
async def test_a_token_gets_the_spans_of_only_the_members_that_it_may_read():
    acl = {"acl_datacenter": "dc1", "acl_default_policy": "deny", "acl_master_token": "root"}
    token = {"ID": "t", "Rules": 'agent "" {policy="read"} node "web" {policy="read"}'}
    names = ["secret-1", "web-1", "web-2", "secret-2", "web-3"]
    async with watching(*names, bootstrap=True, server=True, **acl) as (agent, others):
        await agent.put("/v1/acl/create?token=root", json.dumps(token).encode())
        await fail_in_turn(others, *names)
        await asyncio.sleep(400)
        others.fail(*names, tcp=Tcp.REFUSED)
        await asyncio.sleep(SETTLED)
        others.join("secret-1")
        seen = await entries(agent, "token=t")
        overviews = [(await agent.get(f"/v1/agent/overview?token={t}")).json for t in ("t", "root")]

    assert "secret" not in json.dumps(seen)
    assert [list(spans(entry)) for entry in seen] == [["web-1", "web-2", "web-3"]] * 2
    assert [bool(one["HistoryVersion"]) for one in overviews] == [False, True]


def test_a_group_of_0_9_9_opens_and_claims_no_end_that_it_did_not_store():
    stored = Stored()
    stored.read(ROOT / "tests/data/history-groups-0.9.9.log")
    ended, lasting = (entry for entry, _ in stored.entries.values())
    at = ended.start

    def listed(entry, shows=None):
        return spans_of(narrowed(entry, shows, "")[0], at + 500)

    assert stored.damaged == []
    assert listed(ended)[:3] == [
        Span("a", at, at + 60, is_end_seen=False, cause=ENDED),
        Span("b", at + 1, at + 60, is_end_seen=False, cause=HUNG),
        Span("c", at + 2, at + 60, is_end_seen=False),
    ]
    assert listed(ended, "c".__eq__) == listed(ended)[2:3]
    assert listed(lasting)[2:] == [
        Span("c", at + 100, at + 500, is_end_seen=False),
        Span("d", at + 100, None),
    ]
