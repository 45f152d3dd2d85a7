"""An incident ID that recurs gets each alarm and each end, whatever dates the agents remember."""

import asyncio
import json
import struct
import time

import pytest

from agent.monitoring.notifications.election import key_of, tag_of
from gossip.serf.queries.incoming import NOTIFY_QUERY
from tests.support.long_stories import long_story
from tests.support.notifying import OPEN, QUIET, RESOLVED, notifying

pytestmark = pytest.mark.slow

virtual_time = pytest.mark.virtual_time


@pytest.fixture
async def scene(monkeypatch):
    async with notifying(monkeypatch) as scene:
        yield scene


async def play_rounds(scene, chat, count):
    for _ in range(count):
        incident = scene.open()
        await chat.has(len(chat.bodies) + 1)
        scene.end(incident)
        await chat.has(len(chat.bodies) + 1)
    await asyncio.sleep(5)
    assert chat.told == [OPEN, RESOLVED] * count
    chat.bodies.clear()


async def claim(scene, chat, state, value=0.0):
    """Let an agent say that a state was just delivered: one of 0.9.0, or one with a slow clock."""
    if "z" not in scene.agents:
        await scene.start("z")
    payload = b"\x03" + tag_of(chat.url) + key_of("db", state) + struct.pack("!f", value)
    scene.agents["z"].agent.cluster.query(NOTIFY_QUERY, payload)
    await asyncio.sleep(3)


@virtual_time
async def test_a_date_suppresses_neither_an_alarm_nor_an_end(scene):
    chat = await scene.hook()
    await scene.start("ab", chat)
    await play_rounds(scene, chat, 1)

    await claim(scene, chat, "open")
    incident = scene.open()
    await chat.has(1)
    await claim(scene, chat, "resolved")
    scene.end(incident)
    await chat.has(2)
    await asyncio.sleep(5)
    await claim(scene, chat, "resolved")
    scene.end(scene.open())
    await asyncio.sleep(QUIET)

    assert chat.told == [OPEN, RESOLVED, RESOLVED]


@virtual_time
async def test_the_first_round_of_an_agent_that_does_not_count_is_not_repeated(scene):
    chat = await scene.hook()
    await scene.start("a", chat)

    await claim(scene, chat, "open")
    incident = scene.open()
    await claim(scene, chat, "resolved")
    scene.end(incident)
    await asyncio.sleep(QUIET)

    assert chat.told == []


@virtual_time
async def test_an_alarm_follows_an_end_that_nobody_has_counted(scene):
    chat = await scene.hook()
    await scene.start("a", chat)
    await play_rounds(scene, chat, 1)
    scene.open()
    await chat.has(1)

    await claim(scene, chat, "resolved")
    scene.open()
    await asyncio.sleep(QUIET)

    assert chat.told == [OPEN, OPEN]


@pytest.mark.parametrize("witnesses", ["a", "abc"])
@virtual_time
async def test_thirty_past_rounds_do_not_delay_an_alarm_beside_a_rebuilt_agent(scene, witnesses):
    chat = await scene.hook()
    await scene.start("bc", chat)
    await play_rounds(scene, chat, 30)
    await scene.start("a", chat)  # its name wins every election
    election = scene.agents["a"].agent.cluster.query_timeout()

    opened_at = time.monotonic()
    incident = scene.open(names=witnesses)
    await chat.has(1)
    assert time.monotonic() - opened_at < 2 * election

    await asyncio.sleep(QUIET)
    scene.end(incident, witnesses)
    await asyncio.sleep(QUIET)
    assert chat.told == [OPEN, RESOLVED]


@virtual_time
async def test_an_end_that_has_waited_through_a_restart_closes_no_newer_alarm(scene, tmp_path):
    chat = await scene.hook()
    await scene.start("a", chat)
    await scene.start("b", chat, data_dir=str(tmp_path))
    await play_rounds(scene, chat, 1)
    incident = scene.open()
    await asyncio.sleep(20)
    scene.end(incident)
    await scene.agents["b"].monitor.close()
    await scene.agents["b"].agent.leave()  # it returns at another port
    await scene.stop("b")
    scene.open()
    await chat.has(3)

    await scene.start("b", chat, data_dir=str(tmp_path))
    await asyncio.sleep(QUIET)

    assert chat.told == [OPEN, RESOLVED, OPEN]


@virtual_time
async def test_a_misdated_alarm_is_not_ended_again(scene):
    chat = await scene.hook()
    await scene.start("a", chat)
    await claim(scene, chat, "open")

    scene.end(scene.open())
    await claim(scene, chat, "resolved", 60.0)
    await asyncio.sleep(QUIET)

    assert chat.told == []


@virtual_time
async def test_an_alarm_that_was_posted_without_knowing_the_past_gets_its_end(scene):
    chat = await scene.hook()
    await scene.start("a", chat)
    await scene.start("z")
    incident = scene.open()
    await chat.has(1)
    await asyncio.sleep(1)

    scene.end(incident)
    await claim(scene, chat, "resolved", 60.0)
    await asyncio.sleep(QUIET)

    assert chat.told == [OPEN, RESOLVED]


@pytest.mark.parametrize("value", ["-inf", "inf", "nan", "-1.5", "-3e38", "-16777215"])
@virtual_time
async def test_an_absurd_position_loses_no_message(scene, value):
    chat = await scene.hook()
    await scene.start("a", chat)

    await claim(scene, chat, "position", float(value))

    await play_rounds(scene, chat, 2)


# Whole agents


@pytest.fixture
def pool():
    with long_story(4) as pool:
        yield pool


def power_cut(pool, *, stays_off):
    names = pool.fleet.running
    pool.cut_power(*names)
    pool.start(*(name for name in names if name != stays_off))


@pytest.mark.parametrize("slow", ["m0 m2 m3", ""], ids=["all", "only the last to return"])
def test_a_second_power_cut_is_told_and_ended_after_a_boot_with_a_slow_clock(pool, slow):
    power_cut(pool, stays_off="m0")
    pool.wait(70)
    pool.start("m0")
    assert pool.told() == ["failed m0 open", "failed m0 returned"]

    pool.cut_power(*pool.fleet.running)
    off_at = pool.fleet.now
    pool.fleet.clock_errors.update(dict.fromkeys(slow.split(), -3600))
    for name in ("m0", "m2", "m3"):  # what a later one dates at its boot looks new to the others
        pool.start(name)
    assert pool.told() == ["failed m1 open"]

    pool.wait(300)
    pool.fleet.clock_errors["m1"] = off_at - pool.fleet.now  # its clock stood still
    pool.start("m1")
    assert pool.told() == ["failed m1 returned"]


def test_a_flapping_that_ended_while_an_agent_was_off_does_not_open_again(pool):
    crash(pool, runs_for=(6, 6, 2))
    pool.cut_power("m2")
    assert "flapping" in waiting_kinds(pool, "m2")
    pool.wait(230)
    assert "flapping m1 returned" in pool.told()

    pool.start("m2")

    assert pool.told() == ["failed m2 returned"]


def test_one_crash_confirms_a_second_flapping_that_has_waited_through_a_restart(pool):
    crash(pool, runs_for=(6, 6, 250))
    assert "flapping m1 returned" in pool.told()
    pool.fleet.loop.network.partition("chat", [["chat"]])
    crash(pool, runs_for=(6, 6, 6))
    pool.restart("m0", "m2", "m3")
    pool.fleet.loop.network.mend("chat")

    crash(pool, runs_for=[6])

    assert "flapping m1 open" in pool.told()


def crash(pool, runs_for):
    for seconds in runs_for:
        pool.run(pool.fleet.kill("m1"))
        pool.wait(12)
        pool.run(pool.fleet.start("m1"))
        pool.wait(seconds)


def waiting_kinds(pool, name):
    stored = json.loads((pool.fleet.disks.folder(name) / "notifications.json").read_text())
    (outbox,) = stored["Outboxes"].values()
    return [incident["kind"] for incident, _ in outbox["Waiting"]]


def test_an_open_incident_does_not_begin_in_the_future_of_a_slow_clock(pool):
    pool.cut_power("m1")
    pool.wait(100)
    pool.stop("m0")
    pool.fleet.clock_errors["m0"] = -3600
    pool.start("m0")
    pool.fleet.clock_errors["m0"] = 0
    pool.wait(31)

    slow, right = (pool.fleet.monitor(name).open_incidents()[0] for name in ("m0", "m2"))

    assert slow.start == pytest.approx(right.start, abs=15)
