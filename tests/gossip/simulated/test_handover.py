"""A member that fires and ends hands its events to a peer, or warns. The witness is what peers got."""

import asyncio
import contextlib
import logging

import pytest

from gossip import Cluster, Config, GossipError, MemberStatus, UserEvent, Workers
from gossip.delivery.last_events import HANDOVER_TIMEOUT, LEAST_WAIT
from gossip.handlers.runner import GRACE
from gossip.serf.event_log.pulls import BUSY_INTERVAL
from gossip.serf.user_events.handover import ROUND
from gossip.wire.user_event import NEW_LEADER
from simulations.replay.replay import Replay
from tests.gossip.short_lives.play import drop_connections
from tests.support.seeds import SHIFT

pytestmark = [pytest.mark.slow, pytest.mark.gossip_cluster(nodes=1)]

LARGE = bytes(20_000)
AT_ONCE = 0.05
"""Seconds of a few exchanges. The network's latency is 0.5 ms."""
UNCONFIRMED = "closing with events that no other member has confirmed"


class Pool:
    """Members on machines of their own. The first is the seed of the others."""

    def __init__(self, fixture, caplog):
        self.fixture = fixture
        self.network = fixture.loop.network
        self.members = {}
        self.got = {}
        self._caplog = caplog
        self._tasks = []

    async def start(self, name, *, leaves=False, workers=None, **config):
        seeds = [first.local_address for first in list(self.members.values())[:1]]
        member = Cluster(
            Config.lan(name, **config), seeds=seeds if leaves else None, workers=workers
        )
        self.members[name], self.got[name] = member, []
        with self.fixture.on(name):
            await member.start()
            if seeds and not leaves:
                await member.join(seeds)
        events = member.subscribe(kinds=(UserEvent,), limit=10_000)
        self._tasks.append(asyncio.create_task(self._follow(events, self.got[name])))
        return member

    async def _follow(self, events, got):
        async for event in events:
            got.append(event.name)

    async def stand(self, count=3):
        """Start members that stay, and return their names."""
        names = [f"web-{number}" for number in range(count)]
        for name in names:
            await self.start(name)
        await asyncio.sleep(3)
        return names

    def cut_udp_from(self, name):
        self.network.cut("udp", lambda source, _: source.name == name, udp_only=True)

    def cut_off(self, name):
        self.network.partition("all", [[name]])

    async def close(self, *names):
        """Close members at the same time, and return the seconds that it took."""
        began = self.fixture.now
        closing = []
        for name in names:
            with self.fixture.on(name):
                closing.append(asyncio.create_task(self.members[name].close()))
        await asyncio.gather(*closing)
        return self.fixture.now - began

    def reports(self, level=logging.WARNING):
        """Return what follows the fixed words in each line about unconfirmed events."""
        lines = [one.getMessage() for one in self._caplog.records if one.levelno == level]
        return [line.removeprefix(f"{UNCONFIRMED} ") for line in lines if UNCONFIRMED in line]


@pytest.fixture
def pool(gossip_cluster, caplog):
    caplog.set_level(logging.INFO, "gossip.delivery.last_events")
    pool = Pool(gossip_cluster, caplog)
    yield pool
    gossip_cluster.run(pool.close(*pool.members))


# The events arrive


@pytest.mark.parametrize("loses_udp", [False, True], ids=["udp", "no udp"])
@pytest.mark.parametrize("leaves", [False, True], ids=["stops", "leaves"])
@pytest.mark.parametrize(
    "payloads", [[b"x"], [LARGE, b"x", LARGE], [b"x"] * 700], ids=["one", "large", "burst"]
)
async def test_all_members_get_the_last_events_at_once(pool, payloads, leaves, loses_udp):
    standing = await pool.stand()
    job = await pool.start("job", leaves=leaves)
    if loses_udp:
        pool.cut_udp_from("job")
    names = [f"event-{number}" for number in range(len(payloads))]

    for name, payload in zip(names, payloads, strict=True):
        await job.fire(name, payload, large=True)
    seconds = await pool.close("job")
    # With other seeds, a member may pull in the middle of the burst, and then waits before it pulls again.
    await asyncio.sleep(BUSY_INTERVAL if SHIFT and loses_udp and len(payloads) > 3 else 1)

    assert [pool.got[name] for name in standing] == [names] * 3
    assert pool.reports() == []
    assert seconds < 0.3 + leaves * job.config.leave_propagate_delay


@pytest.mark.parametrize("loses_udp", [False, True], ids=["udp", "no udp"])
async def test_the_members_get_it_at_once_beside_many_that_have_just_died(pool, loses_udp):
    standing = await pool.stand()
    dead = [f"dead-{number}" for number in range(20)]
    for name in dead:
        await pool.start(name)
    await pool.close(*dead)
    await pool.fixture.until(lambda: pool.members["web-0"].count(MemberStatus.FAILED) == len(dead))
    job = await pool.start("job")
    if loses_udp:
        pool.cut_udp_from("job")

    await job.fire("done")
    await pool.close("job")
    await asyncio.sleep(AT_ONCE)

    assert [pool.got[name] for name in standing] == [["done"]] * 3


async def test_the_members_get_it_at_once_beside_many_whose_death_nobody_has_noticed(pool):
    standing = await pool.stand(6)
    dead = [f"dead-{number}" for number in range(24)]
    for name in dead:
        await pool.start(name)
    job = await pool.start("job")
    await asyncio.sleep(3)
    await pool.close(*dead)

    await job.fire("done")
    await pool.close("job")
    await asyncio.sleep(AT_ONCE)

    assert [pool.got[name] for name in standing] == [["done"]] * 6


async def test_the_peer_gossips_what_it_took(pool):
    standing = await pool.stand(12)
    job = await pool.start("job")
    pool.cut_udp_from("job")

    await job.fire("done")
    await pool.close("job")
    await asyncio.sleep(AT_ONCE)

    assert [pool.got[name] for name in standing] == [["done"]] * 12


@pytest.mark.parametrize("fault", ["closed", "silent"])
async def test_another_peer_takes_over_from_a_seed_that_is_gone(pool, fault):
    await pool.stand()
    job = await pool.start("job")
    pool.cut_udp_from("job")
    if fault == "closed":
        await pool.close("web-0")
    else:
        pool.cut_off("web-0")

    await job.fire("done")
    seconds = await pool.close("job")
    await asyncio.sleep(AT_ONCE)

    assert (pool.got["web-1"], pool.got["web-2"], pool.reports()) == (["done"], ["done"], [])
    assert seconds < (AT_ONCE if fault == "closed" else 0.3)


async def test_two_jobs_do_not_confirm_each_other(pool):
    await pool.stand(1)
    jobs = [await pool.start(name) for name in ("job-1", "job-2")]
    await asyncio.sleep(1)
    pool.cut_off("web-0")

    for job in jobs:
        await job.fire(job.config.name)
    closing = asyncio.create_task(pool.close("job-1", "job-2"))
    await asyncio.sleep(1)
    pool.network.mend()
    await closing

    assert (sorted(pool.got["web-0"]), pool.reports()) == (["job-1", "job-2"], [])


async def test_a_fresh_event_goes_to_the_seed_although_a_younger_member_has_it(pool):
    await pool.stand(1)
    await pool.start("other")
    job = await pool.start("job")
    await asyncio.sleep(1)
    pool.cut_off("web-0")

    receipts = await job.deliver("done", timeout=0.1)
    await pool.close("other")
    pool.network.mend()
    pool.cut_udp_from("job")
    await pool.close("job")

    assert receipts.members["other"].state == "received"
    assert pool.got["web-0"] == ["done"]


@pytest.mark.parametrize("leaves", [False, True])
async def test_a_receipt_confirms_where_tcp_is_dropped(pool, leaves):
    await pool.stand()
    job = await pool.start("job", leaves=leaves)
    drop_connections(pool.fixture.loop, lambda *ends: "job" in ends)

    await job.fire("done")
    seconds = await pool.close("job")

    assert (pool.got["web-0"], pool.reports()) == (["done"], [])
    assert seconds < ROUND + AT_ONCE + leaves * job.config.leave_propagate_delay


async def test_a_leave_is_announced_at_once_and_the_member_stays_left(pool):
    await pool.stand(1)
    job = await pool.start("job")
    await job.fire("before", LARGE, large=True)

    leaving = asyncio.create_task(job.leave())
    await asyncio.sleep(AT_ONCE)
    assert pool.members["web-0"].member("job").status is MemberStatus.LEFT
    await job.fire("during")
    await leaving
    await job.fire("after", LARGE, large=True)
    await pool.close("job")
    await asyncio.sleep(5)

    assert pool.got["web-0"] == ["before", "during", "after"]
    assert pool.members["web-0"].member("job").status is MemberStatus.LEFT


@pytest.mark.parametrize("moment", [0.05, 0.15, 0.25, 0.35])
async def test_a_close_during_the_join_is_never_seen_as_a_failure(pool, moment):
    await pool.stand(1)
    await pool.fixture.delay(0.1)
    job = Cluster(Config.lan("job"), seeds=[pool.members["web-0"].local_address])
    pool.members["job"] = job
    with pool.fixture.on("job"):
        starting = asyncio.create_task(job.start())
    await asyncio.sleep(moment)

    await pool.close("job")
    await asyncio.gather(starting, return_exceptions=True)
    await asyncio.sleep(30)

    listed = pool.members["web-0"].member("job")
    assert listed is None or listed.status is MemberStatus.LEFT


# A right program pays nothing


@pytest.mark.parametrize("call", ["none", "deliver", "fire long ago"])
async def test_a_member_without_unconfirmed_events_neither_waits_nor_warns(pool, call):
    await pool.stand()
    job = await pool.start("job")
    if call == "deliver":
        assert (await job.deliver("done")).complete
    elif call == "fire long ago":
        await job.fire("done")
        await asyncio.sleep(3)
    pool.cut_off("job")

    assert await pool.close("job") < 0.001
    assert pool.reports() == pool.reports(logging.INFO) == []


async def test_a_pool_of_one_neither_waits_nor_warns(pool):
    alone = await pool.start("alone")
    await alone.fire("done", LARGE, large=True)

    assert await pool.close("alone") < 0.001
    assert pool.reports() == pool.reports(logging.INFO) == []


@pytest.mark.parametrize("leaves", [False, True], ids=["stops", "leaves"])
@pytest.mark.parametrize("order", ["together", "one by one"])
async def test_a_pool_that_ends_is_quick_and_does_not_warn(pool, order, leaves):
    names = [f"web-{number}" for number in range(4)]
    for name in names:
        await pool.start(name, leaves=leaves, leave_propagate_delay=0)
    await asyncio.sleep(3)
    await pool.close("web-3")  # it is listed as failed or left from now on
    await asyncio.sleep(10)

    for name in names[:3]:
        await pool.members[name].fire(name)
    groups = [names[:3]] if order == "together" else [[name] for name in names[:3]]
    seconds = [await pool.close(*group) for group in groups]

    assert max(seconds) < AT_ONCE
    assert pool.reports() == []


async def test_a_pool_that_ends_together_warns_of_a_large_event_that_nobody_has_pulled(pool):
    standing = await pool.stand(2)

    await pool.members["web-0"].fire("dump", LARGE, large=True)
    seconds = await pool.close(*standing)

    assert (pool.got["web-1"], pool.reports()) == ([], ["count=1 names=dump"])
    assert seconds < AT_ONCE


@pytest.mark.parametrize("later", [10, 600])
async def test_a_peer_that_took_the_gossip_and_ended_causes_no_warning_later(pool, later):
    await pool.stand(1)
    job = await pool.start("job")
    await asyncio.sleep(3)
    await job.fire("done")
    await asyncio.sleep(0.002)
    await pool.close("web-0")
    await asyncio.sleep(later)

    assert await pool.close("job") < AT_ONCE
    assert (pool.got["web-0"], pool.reports()) == (["done"], [])
    assert pool.reports(logging.INFO) == ["count=1 names=done"]


async def test_an_event_from_before_all_other_members_came_is_owed_to_nobody(pool):
    first = await pool.start("first")
    await first.fire("done")
    await asyncio.sleep(3)
    await pool.stand(2)

    assert await pool.close("first") < 0.001
    assert (pool.got["web-0"], pool.reports(), pool.reports(logging.INFO)) == ([], [], [])


async def test_a_visitor_that_came_after_the_fire_and_has_ended_causes_no_warning(pool):
    first = await pool.start("first")
    await first.fire("done", LARGE, large=True)
    await asyncio.sleep(30)
    await pool.start("visitor")
    await pool.close("visitor")
    await asyncio.sleep(30)

    assert await pool.close("first") < AT_ONCE
    assert pool.reports() == []


# Or the program is told


async def test_a_peer_that_restarts_unnoticed_and_skips_an_event_does_not_confirm_it(pool):
    job = await pool.start("job", suspicion_mult=30)
    await pool.stand(2)
    pool.cut_off("web-0")
    await pool.close("web-1")
    await job.fire("done")
    await asyncio.sleep(0.01)
    await pool.start("web-1")
    await asyncio.sleep(4)

    await pool.close("job")

    assert (pool.got["web-0"], pool.got["web-1"]) == ([], [])
    assert pool.reports() == ["count=1 names=done"]


@pytest.mark.parametrize("is_bridge", [False, True], ids=["on our side", "between the sides"])
async def test_a_newcomer_that_has_skipped_an_event_does_not_confirm_it(pool, is_bridge):
    job = await pool.start("job")
    await pool.stand(1)
    if is_bridge:
        pool.network.cut("link", lambda one, other: {one.name, other.name} == {"job", "web-0"})
    else:
        pool.cut_off("web-0")
    await job.fire("done")
    await asyncio.sleep(2)
    await pool.start("new")
    await asyncio.sleep(4)

    await pool.close("job")

    assert (pool.got["web-0"], pool.got["new"]) == ([], [])
    assert pool.reports() == ["count=1 names=done"]


async def test_a_member_that_is_cut_off_warns_within_a_limit_of_five_seconds(pool):
    await pool.stand()
    job = await pool.start("job")
    await job.deliver("confirmed")
    pool.cut_off("job")
    for name in ("first", "second one", "first"):
        await job.fire(name)

    async with asyncio.timeout(5):
        seconds = await pool.close("job")

    assert seconds == pytest.approx(HANDOVER_TIMEOUT, abs=0.01)
    assert pool.reports() == ['count=3 names="first,second one"']


async def test_the_wait_ends_a_second_after_slow_handlers(pool):
    await pool.stand()
    job = await pool.start("job", leaves=True)
    job.on_event("done", lambda _: asyncio.sleep(60))
    pool.cut_off("job")
    await job.fire("done")
    await asyncio.sleep(AT_ONCE)

    seconds = await pool.close("job")

    assert seconds == pytest.approx(job.config.leave_propagate_delay + GRACE + LEAST_WAIT, abs=0.1)
    assert pool.reports() == ["count=1 names=done"]


async def test_a_member_whose_peers_had_all_failed_warns_without_a_wait(pool):
    await pool.stand(1)
    job = await pool.start("job")
    await pool.close("web-0")
    await pool.fixture.until(lambda: job.count(MemberStatus.FAILED))
    await asyncio.sleep(AT_ONCE)

    await job.fire("done")

    assert await pool.close("job") < 0.001
    assert pool.reports() == ["count=1 names=done"]


async def test_a_member_that_has_declared_its_silent_peers_dead_since_the_fire_warns(pool):
    await pool.stand(1)
    job = await pool.start("job")
    pool.cut_off("job")
    await job.fire("done")
    await pool.fixture.until(lambda: job.count(MemberStatus.FAILED))

    await pool.close("job")

    assert pool.reports() == ["count=1 names=done"]


async def test_a_member_whose_seed_is_down_warns(pool):
    await pool.stand(1)
    await pool.close("web-0")
    job = await pool.start("job", leaves=True)

    await job.fire("done")
    await pool.close("job")

    assert pool.reports() == ["count=1 names=done"]


# Other endings


async def test_a_cancelled_close_ends_soon_and_warns_once(pool):
    await pool.stand()
    job = await pool.start("job")
    pool.cut_off("job")
    await job.fire("done")
    began = pool.fixture.now

    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(1):
            await asyncio.gather(job.close(), job.close())
    await job.close()

    assert pool.fixture.now - began < 1 + AT_ONCE
    assert pool.reports() == ["count=1 names=done"]


async def test_a_fire_during_the_wait_is_refused(pool):
    await pool.stand()
    job = await pool.start("job")
    pool.cut_off("job")
    await job.fire("done")
    closing = asyncio.create_task(pool.close("job"))
    await asyncio.sleep(1)

    with pytest.raises(GossipError, match="the cluster is closed"):
        await job.fire("late")

    await closing
    assert pool.reports() == ["count=1 names=done"]


async def fire_beside_a_newcomer(pool, *names, **newcomer):
    """Fire events that no peer gets, and let a member join that skips them."""
    job = await pool.start("job")
    await pool.stand(1)
    await pool.close("web-0")
    await pool.fixture.until(lambda: job.count(MemberStatus.FAILED))
    for name in names:
        await job.fire(name)
    await asyncio.sleep(2)
    await pool.start("new", **newcomer)
    await asyncio.sleep(4)


@pytest.mark.parametrize("workers", [None, Workers(range(9000, 9002))], ids=["member", "worker"])
async def test_a_close_does_not_wait_for_a_peer_that_has_skipped_the_event(pool, workers):
    await fire_beside_a_newcomer(pool, "done", workers=workers)

    assert await pool.close("job") < AT_ONCE
    assert pool.reports() == ["count=1 names=done"]


async def test_a_peer_that_has_skipped_the_event_does_not_end_the_wait_for_an_older_one(pool):
    job = await pool.start("job", suspicion_mult=30)
    await pool.stand(1)
    pool.cut_off("web-0")
    await job.fire("done")
    await asyncio.sleep(2)
    await pool.start("new")
    await asyncio.sleep(4)
    closing = asyncio.create_task(pool.close("job"))
    await asyncio.sleep(1)

    pool.network.mend("all")
    await closing
    await asyncio.sleep(AT_ONCE)

    assert (pool.got["web-0"], pool.reports()) == (["done"], [])


@pytest.mark.parametrize(
    ("names", "reports"),
    [
        ([NEW_LEADER], []),
        ([NEW_LEADER, "done"], ["count=1 names=done"]),
        (["done", NEW_LEADER], ["count=1 names=done"]),
    ],
)
async def test_no_warning_names_the_announcement_of_a_leader(pool, names, reports):
    await fire_beside_a_newcomer(pool, *names)

    assert await pool.close("job") < AT_ONCE
    assert pool.reports() == reports


async def test_a_leader_that_is_cut_off_does_not_wait_to_hand_its_announcement_over(pool):
    job = await pool.start("job", event_retention=0)
    await pool.stand(1)
    pool.cut_off("job")
    await job.fire(NEW_LEADER)
    await asyncio.sleep(2.1)

    assert await pool.close("job") < AT_ONCE
    assert pool.reports() == []


# A close long after the leave


async def end_in_this_way(pool, name, fate):
    observer, member = pool.members["web-0"], pool.members[name]
    if fate == "new tags":
        await member.set_tags({"version": "2"})
        return
    if fate in {"leave", "return"}:
        await member.leave()
    await pool.close(name)
    if fate == "return":
        await pool.start(name)
    if fate in {"force-leave", "prune"}:
        await pool.fixture.until(lambda: observer.count(MemberStatus.FAILED))
        await observer.force_leave(name, prune=fate == "prune")


@pytest.mark.parametrize("seconds", [45, 5, 400])
@pytest.mark.parametrize("fate", ["leave", "crash", "force-leave", "prune", "return", "new tags"])
async def test_a_late_close_delivers_its_event_and_changes_no_other_member(pool, fate, seconds):
    observer = await pool.start("web-0")
    await pool.start("other")
    job = await pool.start("job")
    await asyncio.sleep(3)
    await job.leave()
    await asyncio.sleep(2)
    await end_in_this_way(pool, "other", fate)
    await asyncio.sleep(seconds + 10)
    before, version = observer.members(), observer.members_version
    pool.cut_udp_from("job")

    await job.fire("drained")
    took = await pool.close("job")
    await asyncio.sleep(10)

    assert (observer.members(), observer.members_version) == (before, version)
    assert (pool.got["web-0"], pool.reports(), took < AT_ONCE) == (["drained"], [], True)


async def test_a_late_close_hands_over_a_force_leave(pool):
    observer = await pool.start("web-0")
    await pool.start("dead")
    job = await pool.start("job")
    await pool.close("dead")
    await pool.fixture.until(lambda: job.count(MemberStatus.FAILED))
    await job.leave()
    await asyncio.sleep(45)
    pool.cut_udp_from("job")

    with contextlib.suppress(TimeoutError):
        await job.force_leave("dead")
    await pool.close("job")
    await asyncio.sleep(AT_ONCE)

    assert observer.member("dead").status is MemberStatus.LEFT


@pytest.mark.parametrize("options", [{}, {"anonymous": True}], ids=["plain", "anonymous"])
async def test_the_flight_records_of_both_sides_replay_exactly(pool, options):
    await pool.start("web-0", record_size=1 << 20)
    job = await pool.start("job", record_size=1 << 20)
    await job.deliver("confirmed")
    pool.cut_off("job")
    await job.fire("done")
    closing = asyncio.create_task(pool.close("job"))
    await asyncio.sleep(1)

    records = [await job.record(**options)]
    pool.cut_udp_from("job")
    pool.network.mend("all")
    await closing
    records.append(await pool.members["web-0"].record(**options))

    replays = [Replay(record, {}) for record in records]
    for replay in replays:
        replay.run()
    assert [replay.difference for replay in replays] == [None, None]
    assert replays[0].node.membership.local.is_closing
    assert pool.got["web-0"] == ["confirmed", "done"]


def test_a_close_on_another_loop_warns_and_frees_the_port(caplog):
    """These members use real sockets."""
    seed, job = (Cluster(Config.lan(name, bind="127.0.0.1", port=0)) for name in ("seed", "job"))

    async def begin():
        for member in (seed, job):
            await member.start()
        await job.join(seed.local_address)
        await job.fire("done", LARGE, large=True)

    async def end():
        await job.close()
        await seed.close()
        async with Cluster(job.config.replace(port=job.local_address[1])):
            pass

    asyncio.run(begin())
    asyncio.run(end())

    assert f"{UNCONFIRMED} count=1 names=done" in caplog.messages
