"""While no server leads, the overview, the history and the chat name the listed servers."""

import asyncio
import re
from types import SimpleNamespace

import pytest

from agent.monitoring.incidents.listing import listed
from agent.monitoring.listed_servers import ListedServer, Standing, leaderless_texts, redacted
from agent.monitoring.outages import Outages
from agent.monitoring.survey import Report
from tests.agent.incidents.fleet import EXPECT_BACK
from tests.agent.monitoring.incidents.test_quick_returns import TOLD, messages, stop_server

pytestmark = pytest.mark.slow

EXPECTED = r"The server a is expected back by \d\d:\d\d UTC: wait for it\."
LATE = r"The server a was expected back by \d\d:\d\d UTC: start it\."
FAILED = r"The server a has failed: start it\."
HOLD = 150


async def problem(pool, name):
    problems = (await pool.get(name, "overview"))["Problems"]
    return next(one for one in problems if one["State"] == "leaderless")


def alarm(fleet):
    (text,) = (one.text for one in fleet.inbox if one.kind == "leaderless")
    return text.replace("`", "")


@pytest.mark.parametrize(
    ("how", "step"), [("stops", EXPECTED), ("leaves", EXPECTED), ("dies", FAILED)]
)
def test_all_views_name_the_server_and_the_alarm_is_not_held(play, how, step):
    async def story(pool, fleet):
        await (
            fleet.stop("a") if how == "leaves" else stop_server(fleet, is_planned=how == "stops")
        )
        await asyncio.sleep(TOLD)

        assert re.fullmatch(step, (await problem(pool, "b"))["Next"])
        entries = (await pool.get("b", "history"))["Entries"]
        (entry,) = (one for one in entries if one["Kind"] == "leaderless")
        assert re.fullmatch(step, entry["Next"])
        assert re.search(f"Next: {step}$", alarm(fleet))

        await fleet.stop("c")
        await fleet.start("c")  # it never sees the server alive
        await asyncio.sleep(1)
        assert re.fullmatch(step, (await problem(pool, "c"))["Next"])

    play(story, server="a")


def test_a_server_that_becomes_late_changes_the_words_and_sends_no_second_alarm(play):
    async def story(pool, fleet):
        await stop_server(fleet)
        await asyncio.sleep(EXPECT_BACK + TOLD)

        assert re.fullmatch(LATE, (await problem(pool, "b"))["Next"])
        assert re.fullmatch(LATE, fleet.monitor("b").open_incidents()[0].next)
        assert messages(fleet).count(("leaderless", "open")) == 1

    play(story, server="a")


def test_the_alarm_after_a_hold_does_not_advise_waiting(play):
    async def story(pool, fleet):
        await fleet.announce_maintenance("a", HOLD)
        await stop_server(fleet)
        await asyncio.sleep(TOLD)
        assert "a is in maintenance mode" in (await problem(pool, "b"))["Reason"]
        await asyncio.sleep(HOLD)

        assert re.search(LATE, alarm(fleet))

    play(story, server="a")


@pytest.mark.parametrize("is_planned", [True, False])
def test_the_reason_of_a_maintenance_outlasts_its_server_but_not_its_end(play, is_planned):
    async def story(pool, fleet):
        await fleet.put("a", "/v1/agent/maintenance?enable=true&for=1h&reason=new%0Akernel")
        await asyncio.sleep(0 if is_planned else 2)
        await stop_server(fleet, is_planned=is_planned)
        await asyncio.sleep(TOLD)
        assert "a is in maintenance mode: new kernel." in (await problem(pool, "b"))["Reason"]

        monitor = fleet.monitor("b")
        report = Report(SimpleNamespace(reads=lambda _kind, name: name != "a"))
        hidden = Outages(monitor.agent, monitor.agent.lan, report, monitor)
        assert "kernel" not in str(hidden.severe(is_cut_off=False))

        await fleet.start("a")
        await fleet.end_maintenance("a")
        await asyncio.sleep(TOLD)
        await fleet.put("a", "/v1/agent/maintenance?enable=true&for=1h")
        await stop_server(fleet)
        await asyncio.sleep(TOLD)
        assert "a is in maintenance mode. " in (await problem(pool, "b"))["Reason"]

    def open_server_port(fleet):
        fleet.has_full_servers = True
        for name in "abc":  # aiohttp would bind a real socket to any other address
            ip = fleet.loop.machines[name].ip
            fleet.own_settings[name] = {"bind_addr": "0.0.0.0", "advertise_addr": ip}

    play(story, server="a", prepare=open_server_port)


@pytest.mark.parametrize("is_planned", [True, False])
def test_the_former_name_of_a_server_breaks_no_hold_and_is_not_to_be_started(play, is_planned):
    async def story(pool, fleet):
        await fleet.stop("a")
        fleet.own_settings["a"]["node_name"] = "renamed"
        await fleet.start("a")
        await asyncio.sleep(TOLD)
        fleet.inbox.clear()
        await fleet.announce_maintenance("a", 3600)
        await stop_server(fleet, is_planned=is_planned)
        await asyncio.sleep(TOLD)

        assert re.fullmatch(
            EXPECTED.replace(" a ", " renamed "), (await problem(pool, "b"))["Next"]
        )
        assert ("leaderless", "open") not in messages(fleet)

    play(story, server="a")


def test_a_longer_hold_does_not_give_a_second_time_of_return(play):
    async def story(pool, fleet):
        await fleet.announce_maintenance("a", EXPECT_BACK + 3600)
        await stop_server(fleet)
        await asyncio.sleep(TOLD)

        seen = await pool.get("b", "overview")
        assert len(set(re.findall(r"back by (\S+)", str(seen["Problems"])))) == 1

    play(story, server="a")


def test_a_newcomer_does_not_miss_a_server_that_was_forced_to_leave(play):
    async def story(pool, fleet):
        await fleet.stop("c")
        await stop_server(fleet)
        await asyncio.sleep(TOLD)
        await fleet.start("c")
        await asyncio.sleep(TOLD)
        await fleet.monitor("c").agent.cluster.force_leave("a")
        await asyncio.sleep(TOLD)

        assert "leaderless" not in str((await pool.get("c", "overview"))["Problems"])

    play(story, server="a")


def test_a_hidden_server_is_not_named_and_the_history_stores_none(play):
    async def story(_pool, fleet):
        await stop_server(fleet)
        await asyncio.sleep(TOLD)
        monitor = fleet.monitor("b")
        found = await listed(monitor.incidents, 0, lambda name: name != "a")
        (step,) = (one.next for one in found if one.kind == "leaderless")
        assert step.startswith("A server that this token may not read is down")
        report = Report(SimpleNamespace(reads=lambda _kind, name: name != "a"))
        outages = Outages(monitor.agent, monitor.agent.lan, report, monitor)
        assert [one.next for one in outages.severe(is_cut_off=False)] == [step]

        await fleet.stop("b")
        stored = monitor.agent.config.history_path.read_text()
        assert ("leaderless" in stored, "servers" in stored) == (True, False)

    play(story, server="a")


@pytest.mark.parametrize("standing", [one for one in Standing if one is not Standing.RUNNING])
@pytest.mark.parametrize("others", [[], [ListedServer("spare", Standing.RUNNING)]])
@pytest.mark.parametrize("is_cut_off", [False, True])
def test_an_absent_server_is_named_unless_hidden_and_never_replaced(standing, others, is_cut_off):
    servers = [ListedServer("east-1", standing, "15:32 UTC", is_in_maintenance=True), *others]
    texts = leaderless_texts("east", servers, is_cut_off=is_cut_off)
    hidden = leaderless_texts("east", redacted(servers, "spare".__eq__), is_cut_off=is_cut_off)

    assert "east-1" in texts[2]
    assert not re.search("east-1|15:32", str(hidden))
    assert not re.search("bootstrap|Start a server", str(texts + hidden))


def test_servers_on_etcd_are_not_told_to_bootstrap():
    step = leaderless_texts("east", [ListedServer("east-1", Standing.RUNNING, uses_etcd=True)])[2]
    assert step == "Read the log of east-1. A server leads only while it reaches etcd."
