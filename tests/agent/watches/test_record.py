"""What a member runs and reports after its files or its handlers have changed. Time is virtual."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from agent.model.watches import event_handler_plans
from agent.watches.watcher import Watches
from gossip import Cluster, Config
from gossip.api.handlers.outcomes import HANDLED, failure
from gossip.consul_events import EVENT_PREFIX, FiredEvent, TagSelector, encode_event
from gossip.wire.report import Question
from gossip.wire.retained import EventSelector, RetainedEvent

pytestmark = pytest.mark.virtual_time

ID = "6a2bc537-0000-4000-8000-000000000001"
CONFIG = Config(name="one", tags={"app": "web"})
CALM = 10
"""Virtual seconds in which a lone member does all that is due."""


class Member:
    """A member with an agent's watches. Its handlers fail for the payload ``bad``."""

    def __init__(self, folder):
        self.folder = folder
        self.ran = []

    async def program(self, _subject, args, _tail, stdin, _env, **_options):
        self.ran.append(stdin.decode().strip())
        if args[-1] == "slow":
            await asyncio.sleep(3.5 * CALM)
        return failure("it broke") if stdin.startswith(b"bad") else HANDLED

    @asynccontextmanager
    async def up(self, *handlers):
        files = {"snapshot": self.folder / "snapshot", "event_log": self.folder / "log"}
        async with Cluster(CONFIG, **files) as self.cluster:
            self.watches = Watches(None, self.cluster, self.folder)
            await self.watches.open()
            try:
                await self.reload(*handlers)
                yield
            finally:
                await self.watches.close()

    async def reload(self, *handlers):
        self.watches.follow([plan for one in handlers for plan in event_handler_plans(one)])
        await asyncio.sleep(CALM)

    async def fire(self, payload, name="deploy", **options):
        await self.cluster.fire(name, payload, coalesce=False, **options)
        await asyncio.sleep(CALM)

    async def fire_with_id(self, payload, **fields):
        event = FiredEvent(ID, "deploy", payload, **fields)
        await self.fire(encode_event(event), EVENT_PREFIX + "deploy")

    async def report(self, name="deploy"):
        return await self.cluster.reports.ask("one", Question(name))

    async def last(self):
        return (await self.report()).last


@pytest.fixture
def member(tmp_path, monkeypatch):
    member = Member(tmp_path)
    monkeypatch.setattr("agent.watches.pool_events.run_logged", member.program)
    return member


async def test_the_last_run_says_whom_its_event_was_meant_for(member):
    whole = EventSelector(where=("app=web",), member=("one", "two"))
    async with member.up("latest:deploy=install"):
        await member.fire_with_id(b"v1", node_filter="one", tag_selector=TagSelector(("app=web",)))
        assert (await member.last()).selector == EventSelector(where=("app=web",))
        await member.cluster.keeper.retain(RetainedEvent("deploy", b"v2", ID[:-1] + "2", 9, whole))
        await asyncio.sleep(CALM)
    async with member.up("latest:deploy=install"):
        assert (await member.last()).selector == whole


async def test_a_member_is_idle_from_the_end_of_its_slowest_handler(member):
    async with member.up("user=quick", "user:deploy=slow"):
        await member.fire(b"v1")
        assert (await member.report()).idle_for == 0
        await asyncio.sleep(3 * CALM)
        assert (await member.report()).idle_for == pytest.approx(CALM / 2, abs=0.5)
        other = await member.report("other")
        assert other.idle_for == other.uptime


async def test_a_library_member_reports_its_idle_time_with_and_without_a_handler(member):
    async with Cluster(CONFIG) as member.cluster:
        await asyncio.sleep(CALM)
        assert (await member.report()).idle_for == pytest.approx(CALM, abs=0.5)

        async def deploy(_event):
            await asyncio.sleep(2)

        member.cluster.on_event("deploy", deploy)
        await member.fire(b"v1")
        assert (await member.report()).idle_for == pytest.approx(CALM - 2, abs=0.5)
