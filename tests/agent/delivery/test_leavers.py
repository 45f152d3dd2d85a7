"""Receipts over HTTP beside members that leave at once, and beside finished jobs."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from gossip import Cluster, Config, MemberStatus, Workers
from gossip.retained.retained_events import MAX_WAIT
from tests.support.agents import eventually, running
from tests.support.firing import ID, fire
from tests.support.machines import slow_disks

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]
WORKERS = Workers(range(17950, 17954))


class Pool:
    """An agent, and library members with the tag ``app=web``."""

    def __init__(self, agent, stack):
        self.agent = agent
        self._stack = stack
        self._closing = []

    async def start(self, name, *, leaves=False, fails=False, runs=0.0, **options):
        config = Config.lan(name, bind="127.0.0.1", port=0, tags={"app": "web"})
        member = Cluster(config, seeds=[self.agent.gossip], **options)

        async def handle(_event):
            if leaves:
                self._closing.append(asyncio.create_task(member.close()))
            await asyncio.sleep(runs)
            if fails:
                raise RuntimeError

        member.on_event("deploy", handle)
        await self._stack.enter_async_context(member)
        await asyncio.sleep(1)
        return member

    async def states(self, query, body=b""):
        receipts = (await fire(self.agent, f"deploy?receipts=handled&{query}", body))["Receipts"]
        members = receipts["Members"]
        return receipts["Complete"], {name: one["State"] for name, one in members.items()}


@pytest.fixture
async def pool():
    async with running("agent") as agent, AsyncExitStack() as stack:
        yield Pool(agent, stack)


either_outcome = pytest.mark.parametrize(("fails", "state"), [(True, "failed"), (False, "handled")])


@either_outcome
@pytest.mark.parametrize("query", ["", "serf", "where=app=web", "retain", "retain&where=app=web"])
async def test_a_member_that_leaves_at_once_has_its_outcome(pool, query, fails, state):
    await pool.start("leaver", leaves=True, fails=fails)
    await pool.start("stays")

    with slow_disks(MAX_WAIT):
        is_complete, states = await pool.states(query)

    assert (is_complete, states["leaver"]) == (not fails, state)


@either_outcome
@pytest.mark.parametrize("leaver", [0, 9], ids=["first part", "last part"])
async def test_so_has_one_in_a_selection_of_several_parts(pool, leaver, fails, state):
    names = [f"{number}-{str(number) * 40}" for number in range(10)]
    for name in names:
        is_leaver = name == names[leaver]
        await pool.start(name, leaves=is_leaver, fails=fails and is_leaver)

    with slow_disks(MAX_WAIT):
        is_complete, states = await pool.states("where=app=web", bytes(290))

    assert len(list(pool.agent.agent.cluster.feed.events())) > 5
    assert states == dict.fromkeys(names, "handled") | {names[leaver]: state, "agent": "filtered"}
    assert is_complete != fails


async def test_a_leaver_that_the_event_does_not_select_is_omitted(pool):
    other = await pool.start("other")
    await pool.start("chosen")

    with slow_disks(MAX_WAIT):
        firing = asyncio.create_task(pool.states("retain&member=chosen"))
        await asyncio.sleep(0.05)
        await other.close()

        assert await firing == (True, {"agent": "filtered", "chosen": "handled"})


# Finished jobs


async def planned(pool):
    answer = await pool.agent.get("/v1/internal/rollout/plan/deploy")
    return {name: one["Status"] for name, one in answer.json["Members"].items()}


async def test_a_machine_that_left_is_away_and_a_worker_that_left_is_not(pool):
    await pool.start("web")
    for name, workers in (("machine", None), ("job", WORKERS)):
        await (await pool.start(name, workers=workers)).close()

    answer = await fire(pool.agent, "deploy?where=app=web&receipts=handled", b"v2")
    last_runs = (await pool.agent.get("/v1/event/receipts/deploy?where=app=web")).json

    assert answer["Selection"]["Away"] == ["machine"]
    assert set(last_runs["Members"]) == {"machine", "web"}
    assert await planned(pool) == {"agent": 1, "web": 1, "machine": MemberStatus.LEFT}
    assert pool.agent.agent.cluster.member("job").status is MemberStatus.LEFT
    assert pool.agent.agent.cluster.config.tombstone_timeout == 24 * 3600


async def test_a_new_agent_also_omits_a_worker_that_left_before_its_start(pool):
    for name, workers in (("machine", None), ("job", WORKERS)):
        await (await pool.start(name, workers=workers)).close()

    async with running("new") as new:
        await new.agent.join(pool.agent.gossip)
        await eventually(lambda: new.agent.cluster.internals.departure("job"))
        answer = await fire(new, "deploy?where=app=web")

    assert answer["Selection"]["Away"] == ["machine"]


async def test_a_repeat_counts_a_worker_that_left_in_its_handler(pool):
    await pool.start("web")
    await pool.start("job", leaves=True, runs=600, workers=WORKERS)

    first = await pool.states(f"id={ID}&wait=9s")
    repeat = await pool.states(f"id={ID}&wait=4s")

    assert first == repeat == (False, {"agent": "received", "job": "left", "web": "handled"})


@pytest.mark.parametrize("selector", ["where=app=web", "member=job"])
async def test_a_repeat_selects_as_the_first_did_although_a_worker_has_left(pool, selector):
    await (await pool.start("earlier", workers=WORKERS)).close()
    job = await pool.start("job", workers=WORKERS)
    first = await fire(pool.agent, f"deploy?id={ID}&{selector}")
    await asyncio.sleep(3)
    await job.close()

    repeat = await fire(pool.agent, f"deploy?id={ID}&{selector}")

    assert (repeat["Differs"], repeat["Selection"]) == ([], first["Selection"])


async def test_a_worker_that_has_left_is_away_for_a_request_that_names_it(pool):
    await (await pool.start("job", workers=WORKERS)).close()

    answer = await fire(pool.agent, "deploy?member=job")
    last_runs = (await pool.agent.get("/v1/event/receipts/deploy?member=job")).json
    plan = (await pool.agent.get("/v1/internal/rollout/plan/deploy?member=job")).json

    assert (
        answer["Selection"]["Away"]
        == list(last_runs["Members"])
        == list(plan["Members"])
        == ["job"]
    )
