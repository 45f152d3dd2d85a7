"""A stall or a suspension of node1 changes no verdict on who left before an event."""

from asyncio import get_running_loop, sleep
from collections import defaultdict
from contextlib import asynccontextmanager

import pytest

from gossip import Cluster, Config, MemberStatus, UserEvent
from gossip.roster.roster import left_within
from gossip.serf.status import late_ends
from simulations.fixture.base import Options
from simulations.fixture.virtual import VirtualCluster
from simulations.replay.replay import Replay
from simulations.virtual import VirtualMachine

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]

OBSERVER, SENDER, LEAVER, OTHER = "node1", "node2", "node3", "node4"


class Story:
    """A pool whose machines can be suspended, and can have wrong dates."""

    def __init__(self, pool, monkeypatch):
        self.pool = pool
        self.slept = defaultdict(float)
        self.ahead = defaultdict(float)
        clock, wall = VirtualMachine.clock, VirtualMachine.wall
        monkeypatch.setattr(VirtualMachine, "clock", lambda it: clock(it) - self.slept[it.name])
        monkeypatch.setattr(VirtualMachine, "wall", lambda it: wall(it) + self.ahead[it.name])
        monkeypatch.setattr(VirtualMachine, "slept", lambda it: self.slept[it.name], raising=False)

    @asynccontextmanager
    async def stopped(self, how, name=OBSERVER):
        """Packets wait during a pause or a suspension, unless it is "deaf"."""
        began = self.pool.now
        if "deaf" in how:
            await self.pool.partition([name])
        await self.pool.pause(name)
        yield
        if "suspension" in how:
            self.slept[name] += self.pool.now - began
        if "deaf" in how:
            await self.pool.heal()
        await self.pool.resume(name)

    async def fire(self):
        await self.pool.fire(SENDER, "deploy")

    async def until_listed(self, status, name=OBSERVER):
        def is_listed():
            return (member := self.pool[name].member(LEAVER)) and member.status is status

        await self.pool.until(is_listed, within=120)

    async def blames(self, name=OBSERVER):
        """Return whether a member takes the leave for later than the event."""
        cluster = self.pool[name]

        def events():
            return [one for one in cluster.feed.events() if isinstance(one, UserEvent)]

        await self.pool.until(events, within=120)
        await self.until_listed(MemberStatus.LEFT, name)
        await sleep(5)
        (event,) = events()
        return left_within(cluster, LEAVER, cluster.internals.age_of(event.run, event.seq))


@pytest.fixture
async def story(monkeypatch):
    pool = VirtualCluster(Options(nodes=4, config={"record_size": 1 << 20}), get_running_loop())
    await pool.start()
    yield Story(pool, monkeypatch)
    await pool.close()


async def pass_time(story, how, seconds):
    async with story.stopped(how):
        await sleep(seconds)


@pytest.mark.parametrize("how", ["pause", "suspension"])
async def test_a_leave_after_the_event_still_counts_after_a_stop(story, how):
    story.ahead[SENDER] = 300
    await story.fire()
    await sleep(2)
    await story.pool.leave(LEAVER)
    assert await story.blames()

    await pass_time(story, how, 3)

    assert await story.blames()


@pytest.mark.parametrize("how", ["deaf suspension", "pause"])
async def test_a_leave_before_the_stop_and_the_event_does_not_count(story, how):
    await story.pool.leave(LEAVER)
    await sleep(1)
    async with story.stopped(how):
        await sleep(20)
        await story.fire()
        await sleep(20)

    assert not await story.blames()


@pytest.mark.parametrize("how", ["pause", "suspension"])
async def test_a_leave_that_waited_in_the_backlog_is_dated_by_a_witness(story, how):
    async with story.stopped(how):
        await story.pool.leave(LEAVER)
        await sleep(20)
        await story.fire()
        await sleep(3)

    assert not await story.blames()
    assert (await story.pool.members(OBSERVER))[LEAVER] == "left"
    replay = Replay(await story.pool[OBSERVER].record(), {})
    replay.run()
    assert replay.difference is None


@pytest.mark.parametrize("ahead", [30, 0])
@pytest.mark.parametrize("how", ["pause", "suspension", "deaf pause", "deaf suspension"])
async def test_a_leave_after_the_event_counts_if_both_fell_into_the_stop(story, how, ahead):
    story.ahead[SENDER] = ahead
    async with story.stopped(how):
        await sleep(1)
        await story.fire()
        await sleep(1)
        await story.pool.leave(LEAVER)
        await sleep(15)
        if "deaf" not in how:  # only the order of the backlog then shows the first event's age
            story.pool[SENDER].node.user_event("other", b"", story.pool[SENDER].node.local_time)
        await sleep(5)
    await story.until_listed(MemberStatus.LEFT)
    await sleep(60)

    observer = story.pool[OBSERVER]
    (event,) = (one for one in observer.feed.events() if one.name.endswith("deploy"))
    assert left_within(observer, LEAVER, observer.internals.age_of(event.run, event.seq))


@pytest.mark.parametrize("fires_again", [False, True])
async def test_a_leave_after_the_event_counts_if_both_fell_into_a_cut(story, fires_again):
    story.ahead[SENDER] = 30
    await story.pool.partition([OBSERVER])
    await story.fire()
    await sleep(1)
    await story.pool.leave(LEAVER)
    await sleep(20)
    if fires_again:
        await story.fire()
    await story.pool.heal()
    await sleep(120)

    observer = story.pool[OBSERVER]
    *_, event = observer.feed.events()
    assert left_within(observer, LEAVER, observer.internals.age_of(event.run, event.seq))


async def test_a_leave_that_no_witness_dates_is_kept_and_passed_on(story):
    observer = story.pool[OBSERVER]
    async with story.stopped("pause"):
        await story.pool.leave(LEAVER)
        await sleep(3)
        for witness in (SENDER, OTHER):
            await story.pool.kill(witness)
    await story.until_listed(MemberStatus.LEFT)

    newcomer = story.pool[await story.pool.add()]
    await story.pool.until(lambda: newcomer.internals.departure(LEAVER), within=5)
    await sleep(120)
    fetches = observer.node.stats["failure_fetches"]
    await sleep(120)

    assert observer.internals.left_for(LEAVER) is not None
    assert observer.node.stats["failure_fetches"] == fetches <= late_ends.ATTEMPTS + 2


async def test_a_suspended_member_passes_on_and_stores_the_real_age_of_a_leave(story, tmp_path):
    def laptop():
        return Cluster(Config.lan("laptop"), snapshot=tmp_path / "snapshot")

    with story.pool.on("laptop"):
        first = laptop()
        await first.start()
        await first.join([story.pool.address(SENDER)])
    await sleep(2)
    await story.pool.leave(LEAVER)
    left_at = story.pool.now
    await sleep(2)
    seen_at = first.internals.last_seen(LEAVER).at
    async with story.stopped("deaf suspension", "laptop"):
        await sleep(100)

    with story.pool.on("guest"):
        await story.pool.partition(["laptop", "guest"])
        async with Cluster(Config.lan("guest")) as guest:
            await guest.join([first.local_address])
            await story.pool.until(lambda: guest.internals.left_for(LEAVER), within=5)
            passed_on = guest.internals.left_for(LEAVER)
    assert first.internals.last_seen(LEAVER).at == pytest.approx(seen_at), "it is a monotonic time"
    with story.pool.on("laptop"):
        await first.close()
        async with laptop() as second:
            await story.pool.until(lambda: second.internals.left_for(LEAVER), within=5)
            stored = second.internals.left_for(LEAVER)

    assert [passed_on, stored] == pytest.approx([story.pool.now - left_at] * 2, abs=5)


async def test_the_core_hears_of_a_suspension_before_it_reads_or_sends(story):
    node, calls = story.pool[OBSERVER].node, []

    def tap(name):
        method = getattr(node, name)
        setattr(node, name, lambda *arguments: calls.append(name) or method(*arguments))

    async with story.stopped("suspension"):
        await sleep(10)
        for name in ("note_suspension", "receive_packet", "handle_timeout", "accept"):
            tap(name)
    await sleep(5)

    assert (calls[0], calls.count("note_suspension")) == ("note_suspension", 1)


async def test_gone_for_omits_a_suspension_and_left_for_does_not(story):
    observer = story.pool[OBSERVER]
    await story.pool.leave(LEAVER)
    await story.until_listed(MemberStatus.LEFT)

    await pass_time(story, "deaf suspension", 100)
    unnoticed = observer.internals.left_for(LEAVER)
    await sleep(5)

    assert observer.gone_for(LEAVER) < 10
    assert 100 <= unnoticed <= observer.internals.left_for(LEAVER) < 110


@pytest.mark.parametrize("step", [3600, -3600])
async def test_a_step_of_the_wall_clock_is_no_suspension(story, step):
    observer = story.pool[OBSERVER]
    started_at = observer.node.judge.started_at
    await story.pool.leave(LEAVER)

    story.ahead[OBSERVER] = step
    await sleep(5)

    assert observer.internals.left_for(LEAVER) < 10
    assert observer.node.judge.started_at == started_at


@pytest.mark.parametrize("crashes", ["during the suspension", "after it"])
async def test_a_crash_after_a_true_return_stays_a_failure(story, crashes):
    await story.pool.leave(LEAVER)
    async with story.stopped("deaf suspension"):
        await story.pool.restart(LEAVER)
        await sleep(5)
        if crashes == "during the suspension":
            await story.pool.kill(LEAVER)
        await sleep(100)
    if crashes == "after it":
        await story.until_listed(MemberStatus.ALIVE)
        await story.pool.kill(LEAVER)

    await sleep(120)

    for name in story.pool.running:
        assert (await story.pool.members(name)).get(LEAVER) == "failed"


async def test_a_restart_after_a_leave_repeats_no_event_that_the_first_peer_lacks(story, tmp_path):
    async def life(seed, meanwhile):
        with story.pool.on("member"):
            member = Cluster(Config.lan("member"), snapshot=tmp_path / "snapshot")
            events = member.subscribe(kinds=(UserEvent,))
            async with member:
                await member.join([story.pool.address(seed)])
                await story.pool.until(lambda: member.node.past.is_settled, within=120)
                await meanwhile()
                await story.pool.until(lambda: any(member.feed.events()), within=120)
                await member.leave()
        return [event.name async for event in events]

    await story.pool.partition([OTHER])
    assert await life(SENDER, story.fire) == ["deploy"]
    await story.pool.partition([OTHER, "member"])

    assert await life(OTHER, story.pool.heal) == []
