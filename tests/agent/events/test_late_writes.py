"""An agent shows a received event at once, and writes it later unless somebody needs it on disk."""

import asyncio
import json
import shutil
from contextlib import asynccontextmanager

import pytest

from agent.daemon.reload import Reloader
from gossip import Cluster, Config, UserEvent
from gossip.driver import event_log_file
from gossip.serf.snapshot import Snapshot
from tests.support.agents import eventually, running
from tests.support.driver import address


class Member:
    """An agent, and a pool of one other member that fires."""

    def __init__(self, agent, sender, folder):
        self.agent, self.sender, self.folder = agent, sender, folder
        self.cluster = agent.agent.cluster

    async def receive(self, name):
        await self.sender.fire(name, coalesce=False)

        async def is_listed():
            return (await self.agent.get(f"/v1/event/list?name={name}")).json

        await eventually(is_listed)

    def has_written(self, name):
        return name.encode() in (self.folder / "events/log").read_bytes()

    def written_clock(self):
        return Snapshot.replay((self.folder / "serf/local.snapshot").read_bytes()).event_clock


@asynccontextmanager
async def joined(folder):
    async with (
        Cluster(Config.local("sender", bind="127.0.0.1", port=0)) as sender,
        running("one", data_dir=str(folder)) as agent,
    ):
        member = Member(agent, sender, folder)
        await agent.agent.join(address(sender))
        await sender.deliver("first")
        await eventually(lambda: member.cluster.node.event_log.settled)
        await eventually(lambda: member.written_clock() == sender.node.event_clock.time - 1)
        yield member


@pytest.fixture
async def member(tmp_path, monkeypatch):
    """An agent that writes no event by itself."""
    monkeypatch.setattr(event_log_file, "MAX_DELAY", 600)
    monkeypatch.setattr(event_log_file, "PUT_OFF", 600)
    monkeypatch.setattr(event_log_file, "PUT_OFF_AT_MOST", 600)
    async with joined(tmp_path / "data") as member:
        yield member


async def test_the_list_and_plain_subscriptions_do_not_wait_for_the_disk(member):
    events, clock = member.cluster.subscribe(kinds=(UserEvent,)), member.written_clock()
    await member.receive("deploy")

    assert (await anext(events)).name == "deploy"
    assert (member.has_written("deploy"), member.written_clock()) == (False, clock)


@pytest.mark.parametrize(
    "path", ["/v1/event/feed?name=deploy", "/v1/event/list?name=deploy&detailed"]
)
async def test_a_cursor_is_given_only_for_what_a_kill_would_leave(member, path, tmp_path):
    await member.receive("deploy")
    answer = (await member.agent.get(path)).json
    (entry,) = answer["Entries"] if "feed" in path else answer
    shutil.copy(member.folder / "events/log", tmp_path / "left")

    async with Cluster(Config.local("one", port=0), event_log=tmp_path / "left") as restarted:
        assert restarted.feed.read(entry["Cursor"]) == []
        assert restarted.feed.read()[-1].cursor == entry["Cursor"]


@pytest.mark.parametrize("detailed", [False, True])
async def test_a_stream_waits_for_the_disk_only_if_it_gives_cursors(member, detailed):
    reader, writer = await asyncio.open_connection("127.0.0.1", member.agent.port)
    writer.write(b"GET /v1/event/stream%b HTTP/1.0\r\n\r\n" % (b"?detailed" * detailed))
    async with asyncio.timeout(20):
        await reader.readuntil(b": idle")
        await member.sender.fire("deploy", coalesce=False)
        await reader.readuntil(b"data: ")
        event = json.loads(await reader.readline())
    writer.close()

    assert event["Name"] == "deploy"
    assert ("Cursor" in event, member.has_written("deploy")) == (detailed, detailed)


async def test_a_reader_of_the_log_has_old_and_new_events_written_at_once(member):
    cursor = member.cluster.feed.end
    await member.receive("before")
    async with asyncio.timeout(20), member.cluster.subscribe(after=cursor) as events:
        assert ((await anext(events)).name, member.has_written("before")) == ("before", True)
        await member.sender.fire("after")
        assert ((await anext(events)).name, member.has_written("after")) == ("after", True)


async def test_a_receipt_and_the_answer_to_a_fire_follow_the_write(member):
    assert (await member.sender.deliver("confirmed")).complete
    assert member.has_written("confirmed")
    assert (await member.agent.put("/v1/event/fire/own")).status == 200
    assert member.has_written("own")


async def test_the_snapshot_takes_the_log_along(member):
    await member.receive("deploy")
    async with Cluster(Config.local("third", bind="127.0.0.1", port=0)) as third:
        await third.join([address(member.sender)])
        await eventually(lambda: member.written_clock() == member.sender.node.event_clock.time - 1)
        await eventually(lambda: member.has_written("deploy"))


async def test_only_so_many_events_wait(member, monkeypatch):
    monkeypatch.setattr(event_log_file, "MAX_PUT_OFF", 2)
    for name in ("event-1", "event-2"):
        await member.receive(name)
    assert not member.has_written("event-1")
    await member.receive("event-3")
    await eventually(lambda: member.has_written("event-3"))


@pytest.mark.parametrize("limit", ["PUT_OFF", "PUT_OFF_AT_MOST"])
async def test_log_and_snapshot_are_written_without_a_reader(member, monkeypatch, limit):
    monkeypatch.setattr(event_log_file, limit, 0.05)
    await member.receive("deploy")
    await eventually(lambda: member.has_written("deploy"))
    await eventually(lambda: member.written_clock() == member.sender.node.event_clock.time - 1)


async def test_a_reload_leaves_no_earlier_event_to_a_new_handler(member):
    agent, feed, ends = member.agent.agent, member.cluster.feed, []
    await member.receive("deploy")
    await Reloader(agent, lambda: agent.config, lambda: ends.append(feed.end)).reload()

    assert ends == [feed.cursor(feed.logged)]
