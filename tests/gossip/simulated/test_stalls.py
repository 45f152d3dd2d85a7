"""The library on a loop that stalls: a short series harms nobody, and a lasting one stops no duty."""

import asyncio
import random
from asyncio import sleep

import pytest

from gossip import Cluster, Config, MemberFailed, MemberStatus, UserEvent
from simulations.virtual import VirtualLoop

pytestmark = pytest.mark.slow


class Site:
    """Members in virtual time, each on its own machine. The one that stalls is ``a``."""

    def __init__(self, loop):
        self.loop = loop
        self.network = loop.network
        self.dice = random.Random(loop.seed)
        self.members = {}
        self.failed = set()
        self.received = set()

    def on(self, name, work):
        with self.loop.on_machine(self.loop.machine_called(name)):
            return self.loop.create_task(work)

    async def start(self, names, profile=Config.lan, **settings):
        for name in names:
            await self.on(name, self._start(name, profile, settings))
            await sleep(0.21)
        await sleep(3 + self.dice.random())
        return self.members["a"]

    async def _start(self, name, profile, settings):
        member = Cluster(profile(name, bind=self.loop.here().ip, **settings))
        self.members[name] = member
        await member.start()
        self.on(name, self._watch(name, member.subscribe()))
        if name != "a":
            await member.join([self.loop.machines["a"].ip])

    async def _watch(self, name, events):
        async for event in events:
            if isinstance(event, MemberFailed):
                self.failed.add(event.member.name)
            elif isinstance(event, UserEvent):
                self.received.add((name, event.name))

    async def stall(self, times, blocked, free):
        """With no `free` time, the loop makes one round between two blocks."""
        machine = self.loop.machines["a"]
        for _ in range(times):
            machine.pause()
            await sleep(blocked)
            machine.resume()
            await sleep(free)

    def keep_stalling(self, blocked, free):
        self.on("outside", self.stall(100_000, blocked, free))

    async def cut_power(self, name):
        self.network.partition(name, [[name]])
        await self.loop.machines[name].kill()

    async def close(self):
        for machine in reversed(list(self.loop.machines.values())):
            await machine.kill()


def play(story, seed=0):
    with asyncio.Runner(loop_factory=lambda: VirtualLoop(seed)) as runner:
        site = Site(runner.get_loop())
        try:
            runner.run(story(site))
        finally:
            runner.run(site.close())


async def until(holds, within):
    for _ in range(within * 4):
        if holds():
            return
        await sleep(0.25)
    pytest.fail(f"not within {within} s")


async def acks(member, seconds):
    return [ack async for ack in member.query("q", timeout=seconds, request_ack=True)]


# A pause or a burst of work


@pytest.mark.parametrize(("jobs", "seconds"), [(2, 0.6), (20, 0.3), (5, 1.0)])
def test_h8_a_burst_of_work_cuts_no_short_call_off(jobs, seconds):
    async def story(site):
        a = await site.start("abc")
        site.network.weather.latency = 0.02
        await site.stall(1, 1.2, 1)
        query = site.on("a", acks(a, 0.2))
        delivery = site.on("a", a.deliver("e", timeout=1))
        await sleep(0)

        await site.stall(jobs, seconds, 0)

        assert len(await query) == 3
        assert (await delivery).complete

    play(story)


@pytest.mark.parametrize("seed", [38, *range(6)])  # 38 fails if only the first stall is excused
def test_h8_four_pauses_do_not_fail_a_peer_without_udp(seed):
    async def story(site):
        await site.start("ab")
        site.network.weather.latency = 0.04
        site.network.cut("udp", lambda *_: True, udp_only=True)
        await sleep(3)

        await site.stall(4, 0.7, site.dice.uniform(0.1, 3))
        await sleep(20)

        assert site.failed <= {"a"}

    play(story, seed)


@pytest.mark.parametrize("seed", range(6))
def test_h8_a_burst_of_work_during_a_short_cut_fails_no_peer(seed):
    async def story(site):
        await site.start("abc")

        site.network.partition("cut", [["a"]])
        await site.stall(30, 0.3, 0.005)
        site.network.mend()
        await sleep(15)

        assert site.failed <= {"a"}

    play(story, seed)


# A lasting series


@pytest.mark.parametrize("names", ["ab", "abcd"])
@pytest.mark.parametrize(
    ("profile", "blocked", "free", "within"),
    [
        (Config.lan, 0.3, 0.01, 40),
        (Config.lan, 0.3, 0, 40),
        (Config.lan, 1.2, 2, 60),
        (Config.lan, 3, 0.01, 120),
        (Config.wan, 1, 1, 200),
        (Config.wan, 6, 12, 300),
    ],
)
def test_h8_a_member_that_keeps_stalling_announces_a_death(names, profile, blocked, free, within):
    async def story(site):
        a = await site.start(names, profile)
        site.keep_stalling(blocked, free)
        await sleep(10 * a.config.probe_interval)

        await site.cut_power("b")

        await until(lambda: a.member("b").status is MemberStatus.FAILED, within)
        assert site.failed <= {"a", "b"}

    play(story)


@pytest.mark.parametrize("profile", [Config.lan, Config.wan])
def test_h8_a_member_that_keeps_stalling_does_its_other_duties(profile):
    async def story(site):
        a = await site.start("abc", profile, reconnect_timeout=5.0)
        b = site.members["b"]
        site.keep_stalling(0.3, 0.01)
        await sleep(15 * a.config.probe_interval)

        site.network.cut("loss", lambda _, to: to.name == "a", udp_only=True)
        await site.on("b", b.fire("lost"))
        await sleep(3)
        site.network.mend()
        await until(lambda: ("a", "lost") in site.received, 30)

        await site.cut_power("c")
        query = site.on("a", acks(a, 3))
        delivery = site.on("a", a.deliver("e", timeout=3))
        await until(lambda: query.done() and delivery.done(), 10)
        assert len(query.result()) == 2
        assert not delivery.result().complete

        await until(lambda: a.member("c") is None, 200)  # reaped
        await until(site.on("a", a.leave()).done, 20)
        await until(site.on("a", a.close()).done, 20)
        assert b.member("a").status is MemberStatus.LEFT
        assert site.failed == {"c"}

    play(story)


@pytest.mark.parametrize("ending", ["leave", "kill"])
async def test_a_stall_does_not_restart_the_time_for_which_a_member_is_gone(gossip_cluster, ending):
    observer = gossip_cluster["node1"]
    await getattr(gossip_cluster, ending)("node2")
    await gossip_cluster.settled()
    await sleep(60)
    before = observer.gone_for("node2")

    await gossip_cluster.pause("node1", 1)
    await sleep(3)

    assert before >= 60
    assert before + 2 - 0.1 <= observer.gone_for("node2") <= before + 3


async def test_a_stall_does_not_count_as_gone_even_before_the_member_has_noticed_it(gossip_cluster):
    """Any task can be the first to run after a stall, such as the one that ends sessions."""
    observer = gossip_cluster["node1"]
    await gossip_cluster.kill("node2")
    await gossip_cluster.settled()
    before = observer.gone_for("node2")

    await gossip_cluster.pause("node1")
    await sleep(8)
    unnoticed = observer.gone_for("node2")
    await gossip_cluster.resume("node1")

    assert before <= unnoticed <= before + observer.config.probe_interval


async def test_a_closed_member_is_not_taken_for_stalled(gossip_cluster):
    observer = gossip_cluster["node1"]
    await gossip_cluster.kill("node2")
    await gossip_cluster.settled()
    await observer.close()
    before = observer.gone_for("node2")

    await sleep(8)

    assert observer.gone_for("node2") == pytest.approx(before + 8)
