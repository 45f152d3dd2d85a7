"""A member that is still down pages nobody again, however an agent groups the failures."""

import asyncio
import re
from datetime import datetime

import pytest

from agent.monitoring.incidents.entry import Entry
from agent.monitoring.incidents.incident import Ending, Kind
from agent.monitoring.incidents.wording import describe, lasted
from agent.monitoring.notifications.bodies import with_relapse
from tests.agent.monitoring.notified_site import notified_site

pytestmark = pytest.mark.slow

virtual_time = pytest.mark.virtual_time

OPEN, RESOLVED = "open c d e f", "resolved c d e f"


@pytest.fixture
async def site(tmp_path, monkeypatch):
    async with notified_site(tmp_path, monkeypatch, "abcdefghi") as site:
        yield site


@pytest.mark.parametrize("order", ["cdef", "fcde"])  # c alone would have the ID of the group
@virtual_time
async def test_a_group_that_returns_one_by_one_has_one_alarm_and_one_end(site, order):
    await site.kill(*"cdef")
    for host in order:
        assert await site.told() == [OPEN]
        await site.start(host)

    assert await site.told() == [OPEN, RESOLVED]
    assert (site.manager.pages, site.manager.firing()) == (["c, d, e and f"], [])
    end = site.chat.bodies[-1]
    (entry,) = await site.history(end["sender"])
    lengths = re.findall(r"(\d[\d ms]+) \((\w)\)", end["text"])
    assert {name: length for length, name in lengths} == {
        one["Member"]: length_of(one) for one in entry["Spans"]
    }


def length_of(span):
    length = datetime.fromisoformat(span["End"]) - datetime.fromisoformat(span["Start"])
    return lasted(length.total_seconds())


@virtual_time
async def test_a_member_that_was_paused_repeats_no_failure_of_its_group(site):
    await site.kill(*"cde")
    site.loop.machine_called("f").pause(60)

    assert await site.told(200) == [OPEN]
    assert site.manager.pages == ["c, d, e and f"]


@virtual_time
async def test_an_agent_that_slept_through_a_crash_does_not_claim_to_know_its_length(site):
    await site.kill("c")
    site.loop.machine_called("f").pause(60)
    await site.told(200)
    site.chat.status = lambda body: 200 if body["sender"] == "f" else 503
    await site.start("c")

    assert (await site.told(400))[-1] == "resolved c"
    assert "c is back after at least 2 m " in site.chat.bodies[-1]["text"]


@virtual_time
async def test_a_newcomer_does_not_report_separate_failures_again_as_a_group(site):
    for host in "cdef":
        await site.kill(host)
        await asyncio.sleep(40)
    await site.start("j")
    await site.told()
    await site.start("c")

    assert await site.told() == ["open c", "open d", "open e", "open f", "resolved c"]
    assert site.manager.pages == list("cdef")


@virtual_time
async def test_a_second_failure_of_a_member_of_an_open_group_is_reported(site):
    await site.kill(*"cdef")
    await site.told()
    await site.start("d")
    await site.told()
    await site.kill("d")

    assert await site.told() == [OPEN, "open d"]
    assert site.manager.pages == ["c, d, e and f", "d"]


@virtual_time
async def test_a_returned_member_reports_the_rest_if_the_witnesses_could_not(site):
    site.chat.status = lambda body: 200 if body["sender"] == "c" else 503
    await site.kill(*"cdef")
    await site.told()
    await site.start("c")

    assert sorted(await site.told(400)) == ["open d", "open e", "open f"]


def ended(ends, **more):
    members = dict.fromkeys(ends, 100.0)
    facts = {"members": members, "ends": ends, "ending": Ending.RETURNED} | more
    return describe(Entry("id", Kind.FAILED, "lan", 100, max(ends.values()), **facts), "own", 999)


def test_an_end_gives_each_member_its_own_length():
    ends = {"a": 110, "b": 110, "c": 170, "d": 400}
    gone = {"d": Ending.REMOVED}

    assert ended(ends, gone=gone, ending=Ending.REMOVED, unseen_ends=["c"]).news == (
        "a, b and c are back after 10 s (a and b) and at most 1 m 10 s (c), "
        "and d was removed from the pool after 5 m 0 s."
    )


def test_the_end_of_a_large_group_gives_a_range():
    ends = {f"w{number:02}": 110 + number for number in range(11)}

    assert ended(ends).news == "w00, w01, w02 and 8 more are back after 10 s to 20 s."


def test_a_member_that_has_failed_again_does_not_get_the_length_of_its_group():
    incident = with_relapse(ended({"a": 110, "b": 400}), ["a"])

    assert incident.news == "a failed again. An earlier outage of a and b is over."
