"""The end of a group gives each member its own length, and leaves no dead member without an alarm."""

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


@pytest.fixture
async def site(tmp_path, monkeypatch):
    async with notified_site(tmp_path, monkeypatch, "abcdefghi") as site:
        yield site


@virtual_time
async def test_the_end_of_a_group_agrees_with_the_history(site):
    await site.kill(*"cdef")
    for host in "cdef":
        await site.told()
        await site.start(host)
    await site.told()

    (end,) = (one for one in site.chat.bodies if one["ending"] and len(one["members"]) == 4)
    (entry,) = await site.history(end["sender"])
    lengths = re.findall(r"(\d[\d ms]+) \((\w)\)", end["text"])
    assert {name: length for length, name in lengths} == {
        one["Member"]: length_of(one) for one in entry["Spans"]
    }


def length_of(span):
    length = datetime.fromisoformat(span["End"]) - datetime.fromisoformat(span["Start"])
    return lasted(length.total_seconds())


@virtual_time
async def test_an_agent_that_slept_through_a_crash_does_not_claim_to_know_its_length(site):
    await site.kill("c")
    site.loop.machine_called("f").pause(60)
    await site.told(200)
    site.chat.status = lambda body: 200 if body["sender"] == "f" else 503
    await site.start("c")

    assert (await site.told(400))[-1] == "resolved c"
    assert "c is back after at least 2 m " in site.chat.bodies[-1]["text"]


def in_open_alarms(site):
    last = {one["id"]: one for one in site.chat.bodies}
    return {name for one in last.values() if one["state"] == "open" for name in one["members"]}


@pytest.mark.parametrize(
    ("story", "dead"),
    [
        ("-c -d -e -f 100 +f 100 -f 100 +c +d +e 200 -d 120 +f", "d"),
        ("-d -i -h -e 100 +d 30 -d 5 +e 235 +d", "hi"),
    ],
    ids=["a late end of a first outage", "the member that gave the group its ID returns"],
)
@virtual_time
async def test_every_dead_member_keeps_an_open_alarm(site, story, dead):
    for word in story.split():
        if word.isdecimal():
            await asyncio.sleep(int(word))
        else:
            await (site.start if word[0] == "+" else site.kill)(word[1])

    await site.told(400)

    assert in_open_alarms(site) == set(dead)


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
