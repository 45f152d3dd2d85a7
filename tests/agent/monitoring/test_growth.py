"""An open incident that gains members notifies again: once for each growth, whoever posts."""

import asyncio
import struct
import time
from dataclasses import replace

import pytest

from agent.model.receivers import Format
from agent.monitoring.incidents.incident import Incident, Kind
from agent.monitoring.notifications.election import key_of, tag_of
from agent.monitoring.notifications.growth import GROWTH_INTERVAL
from gossip.serf.queries.incoming import NOTIFY_QUERY
from tests.support.notifying import QUIET, notifying

pytestmark = [pytest.mark.virtual_time, pytest.mark.slow]


@pytest.fixture
async def scene(monkeypatch):
    async with notifying(monkeypatch) as scene:
        yield scene


def cut(members):
    names = tuple(members)
    return Incident("cut", Kind.PARTITION, "lan", names, time.time(), None, "T", "R.", "", "Cut.")


def grown(incident, members):
    return replace(incident, members=tuple(members))


def told(chat):
    return [f"{body['state']} {''.join(body['members'])}" for body in chat.bodies]


async def test_three_agents_send_one_message_for_members_that_come_one_by_one(scene):
    chat = await scene.hook()
    await scene.start("abc", chat)
    incident = scene.report(cut("uv"))
    await chat.has(1)

    for members in ("uvw", "uvwx", "uvwxy"):
        scene.report(grown(incident, members))
        await asyncio.sleep(7)
    await chat.has(2)
    scene.report(grown(incident, "uvwxy"))  # as when one returns
    await asyncio.sleep(QUIET)
    scene.end(grown(incident, "uvwxy"))
    await asyncio.sleep(QUIET)

    assert told(chat) == ["open uv", "open uvwxy", "resolved uvwxy"]
    assert {body["id"] for body in chat.bodies} == {"cut"}
    assert chat.bodies[1]["text"] == "Open in dc1: An incident has grown by 3 members. Cut."
    assert chat.attempts[1][0] - chat.attempts[0][0] >= 30


async def test_a_member_that_comes_during_the_post_is_not_lost(scene):
    chat = await scene.hook()
    await scene.start("a", chat)
    incident = scene.report(cut("uv"))
    chat.status = lambda _body: scene.report(grown(incident, "uvw")) and 200

    await asyncio.sleep(2 * QUIET)

    assert told(chat) == ["open uv", "open uvw"]


async def test_an_end_replaces_a_growth_that_waits_and_the_next_round_counts_anew(scene):
    chat = await scene.hook()
    await scene.start("ab", chat)
    incident = scene.report(cut("uvwx"))
    await chat.has(1)
    scene.end(scene.report(grown(incident, "uvwxy")))
    await asyncio.sleep(QUIET)

    incident = scene.report(cut("uv"))
    await chat.has(3)
    scene.report(grown(incident, "uvw"))
    await asyncio.sleep(QUIET)

    assert told(chat) == ["open uvwx", "resolved uvwxy", "open uv", "open uvw"]


async def test_a_newcomer_repeats_nothing_and_tells_what_the_sender_no_longer_can(scene):
    chat = await scene.hook()
    await scene.start("a", chat)
    incident = scene.report(cut("uv"))
    await chat.has(1)
    await scene.start("b", chat)
    scene.report(incident, "b")
    await asyncio.sleep(QUIET)
    await scene.stop("a")

    scene.report(grown(incident, "uvw"))
    await asyncio.sleep(QUIET)

    assert told(chat) == ["open uv", "open uvw"]


async def test_a_restart_repeats_nothing_and_tells_of_growth_meanwhile(scene, tmp_path):
    chat = await scene.hook()
    incident = cut("uv")
    for members in ("uv", "uv", "uvw"):
        await scene.start("a", chat, data_dir=str(tmp_path))
        scene.report(grown(incident, members))
        await asyncio.sleep(QUIET)
        await scene.stop("a")

    assert told(chat) == ["open uv", "open uvw"]


async def test_growth_follows_an_open_of_an_agent_that_announces_no_extent(scene):
    chat = await scene.hook()
    await scene.start("a", chat)
    await scene.start("z")
    delivered = b"\x03" + tag_of(chat.url) + key_of("cut", "open") + struct.pack("!f", 0)
    scene.agents["z"].agent.cluster.query(NOTIFY_QUERY, delivered)
    await asyncio.sleep(3)
    incident = scene.report(cut("uv"))
    await asyncio.sleep(QUIET)

    scene.report(grown(incident, "uvw"))
    await asyncio.sleep(QUIET)

    assert told(chat) == ["open uvw"]


async def test_an_agent_whose_side_becomes_the_smaller_one_tells_of_it(scene):
    chat = await scene.hook()
    await scene.start("a", chat)
    incident = scene.report(cut("uv"))
    await chat.has(1)

    scene.report(replace(incident, members=("a",), unreachable=tuple("uvwx")))
    await asyncio.sleep(QUIET)

    assert told(chat) == ["open uv", "open a"]


async def test_alertmanager_gets_a_further_alert_and_both_end(scene, monkeypatch):
    manager = await scene.hook()
    await scene.start("a", manager, form=Format.ALERTMANAGER)
    current = [cut("uv")]
    monkeypatch.setattr(scene.agents["a"].monitor.incidents, "current", lambda: current)
    scene.report(current[0])
    await manager.has(1)

    for members in ("uvw", "uvwx"):
        current[0] = scene.report(grown(current[0], members))
        await asyncio.sleep(5)
    await asyncio.sleep(GROWTH_INTERVAL - 5)  # well before the first refresh
    scene.end(current.pop())
    await asyncio.sleep(5)

    labels = manager.bodies[0][0]["labels"]
    for alerts in manager.bodies[-2:]:
        assert [one["labels"] for one in alerts] == [labels | {"grown_to": "4"}, labels]
    assert [one["annotations"]["ending"] for one in manager.bodies[-1]] == ["returned"] * 2
