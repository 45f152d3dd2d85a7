"""A new member skips what was fired before it came, whoever dials, and gets all later events."""

import asyncio
import logging
from asyncio import sleep
from contextlib import suppress

import pytest

from gossip import Cluster, Config, JoinError, Workers
from simulations.virtual import VirtualMachine

pytestmark = [pytest.mark.gossip_cluster(nodes=1), pytest.mark.slow]

HOUR = 3600.0
both_sizes = pytest.mark.parametrize("large", [False, True], ids=["small", "large"])


class Site:
    """Library members. `ran` has each one's payloads, and "missed" for a loss report."""

    def __init__(self, loop, folder):
        self.loop, self.folder = loop, folder
        self.profile = Config.lan
        self.up, self.ran, self.clock_errors = {}, {}, {}

    def on(self, name):
        return self.loop.on_machine(self.loop.machine_called(name))

    def call(self, name, method, *arguments, **options):
        with self.on(name):
            return asyncio.create_task(getattr(self.up[name], method)(*arguments, **options))

    async def start(self, name, seed=None, *, files=False, **options):
        if files:
            options |= {kind: self.folder / f"{name}.{kind}" for kind in ("snapshot", "event_log")}
        member = self.up[name] = Cluster(self.profile(name), **options)
        ran = self.ran[name] = []

        async def note(event):
            ran.append(event.payload.decode().strip())

        async def missed(_count):
            ran.append("missed")

        member.on_event("deploy", note, on_missed=missed)
        await self.call(name, "start")
        if seed:
            await self.join(name, seed)

    async def pool(self, names, **options):
        for name in names:
            await self.start(name, None if name == names[0] else names[0], **options)
        await sleep(3)

    async def pool_with_a_past(self, *, large=False):
        await self.pool("abc")
        await self.fire("a", "old")
        await self.fire("b", "old", large=large)
        await sleep(30)

    def join(self, name, other, **options):
        return self.call(name, "join", [self.up[other].local_address], **options)

    def fire(self, name, text, *, large=False):
        payload = text.ljust(900 if large else 0).encode()
        return self.call(name, "fire", "deploy", payload, coalesce=False, large=large)

    def kill(self, name):
        return self.loop.machines[name].kill()

    def cut(self, *names):
        self.loop.network.mend()
        if names:
            self.loop.network.partition("cut", [list(names)])

    async def runs_only_the_next_event(self, name, *, after=70):
        await sleep(after)
        await self.fire("a", "new")
        await sleep(10)
        assert self.ran[name] == ["new"]


@pytest.fixture
def site(gossip_cluster, tmp_path, monkeypatch):
    loop = gossip_cluster.loop
    site = Site(loop, tmp_path)

    def wall(machine):
        return loop.wall() + site.clock_errors.get(machine.name, 0.0)

    monkeypatch.setattr(VirtualMachine, "wall", wall)
    yield site
    for name in site.up:
        loop.run_until_complete(site.kill(name))


def warnings(caplog):
    return [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING]


# Whoever dials


async def test_a_newcomer_that_a_member_dials_skips_the_past(site):
    await site.pool_with_a_past()
    await site.start("n")

    await site.join("a", "n")

    await site.runs_only_the_next_event("n", after=0)


@pytest.mark.parametrize("dials", ["an", "na"], ids=["it is dialed", "it dials"])
@pytest.mark.parametrize("clock_error", [0, HOUR, -HOUR])
async def test_an_ordinary_join_skips_the_past_with_any_clock_and_logs_no_warning(
    site, dials, clock_error, caplog
):
    await site.pool_with_a_past(large=True)
    site.clock_errors["n"] = clock_error
    await site.start("n", files=True)

    await site.join(*dials)

    await site.runs_only_the_next_event("n")
    assert warnings(caplog) == []


async def test_the_rule_holds_in_a_wan_pool(site):
    site.profile = Config.wan
    await site.pool_with_a_past()
    await site.start("n")

    await site.join("a", "n")

    await site.runs_only_the_next_event("n")


@pytest.mark.parametrize("dials", ["an", "na"], ids=["it is dialed", "it dials"])
async def test_a_worker_skips_the_past(site, dials):
    await site.pool_with_a_past()
    await site.start("n", workers=Workers(range(7946, 7948)))

    await site.join(*dials)

    await site.runs_only_the_next_event("n")


@both_sizes
@pytest.mark.parametrize("ago", [0.1, 60])
async def test_a_newcomer_that_a_lone_member_dials_skips_what_came_before_its_start(
    site, ago, large
):
    await site.start("a")
    await site.fire("a", "old", large=large)
    await sleep(ago)
    await site.start("n")

    await site.join("a", "n")

    await site.runs_only_the_next_event("n")


# Seeds and founders


@both_sizes
@pytest.mark.parametrize("down", [2, 20], ids=["unnoticed", "failed"])
async def test_a_seed_without_files_gets_exactly_the_events_since_its_restart(site, down, large):
    await site.pool_with_a_past(large=large)
    await site.kill("a")
    await site.fire("b", "while it is down")
    await sleep(down)
    await site.start("a")
    site.cut("a")
    await sleep(1)

    await site.fire("b", "new", large=large)
    await sleep(1.5)
    site.cut()

    await sleep(90)
    assert site.ran["a"] == ["new"]


async def test_a_founder_gets_the_event_of_a_first_guest_that_ends_at_once(site):
    await site.start("a")
    await site.start("job", "a")

    await site.fire("job", "new")
    await site.call("job", "close")

    await sleep(10)
    assert site.ran["a"] == ["new"]


async def test_a_founder_gets_what_its_first_guest_fired_while_the_network_was_down(site):
    await site.start("a", files=True)
    await sleep(30)
    site.cut("a")
    await site.start("b", seeds=[site.up["a"].local_address])

    await site.fire("b", "new")
    await sleep(20)
    site.cut()

    await sleep(90)
    assert site.ran["a"] == ["new"]


@pytest.mark.parametrize("port", [None, 1], ids=["only itself", "nobody"])
async def test_a_seed_whose_own_join_reaches_no_other_still_counts_from_its_start(site, port):
    await site.pool_with_a_past()
    await site.kill("a")
    await sleep(60)
    await site.start("a")
    host, own_port = site.up["a"].local_address
    with suppress(JoinError):
        await site.call("a", "join", [(host, port or own_port)])
    await sleep(1)

    await site.fire("b", "new")
    await sleep(200)

    assert site.ran["a"] == ["new"]


async def test_a_founder_that_fired_alone_and_restarted_gets_its_first_guests_event(site):
    await site.start("a", files=True)
    await site.fire("a", "own")
    await sleep(1)
    await site.kill("a")
    await site.start("a", files=True)
    await site.start("b")
    await sleep(1)
    await site.fire("b", "new")

    await site.join("b", "a")
    await sleep(10)

    assert site.ran["a"] == ["new"]


async def test_an_unsettled_newcomer_gets_the_new_event_of_a_sender_whose_clock_is_behind(site):
    await site.pool_with_a_past()
    await site.start("n", "a")
    site.cut("n")
    await site.start("s")
    await sleep(10)
    await site.fire("s", "new")
    site.cut("n", "s")

    await site.join("s", "n")
    await sleep(100)

    assert site.ran["n"] == ["new"]


async def test_a_founder_skips_old_events_of_a_guest_whose_clock_was_set_back(site):
    site.clock_errors["a"] = HOUR
    await site.start("a")
    await site.fire("a", "old")
    site.clock_errors["a"] = 0.0
    await sleep(30)
    await site.fire("a", "old")
    await sleep(30)
    await site.start("n")

    await site.join("a", "n")

    await site.runs_only_the_next_event("n")


# The first contact knows too little


async def test_an_event_that_was_fired_alone_reaches_older_members_and_no_newer_one(site):
    await site.pool("bc")
    await site.start("a")
    await site.fire("a", "alone")
    await sleep(30)
    await site.start("n", "b")
    await site.fire("b", "new")
    await sleep(3)

    await site.join("a", "b")
    await sleep(3)

    assert site.ran["b"] == site.ran["c"] == ["new", "alone"]
    assert site.ran["n"] == ["new"]


async def test_two_new_machines_that_try_an_event_skip_the_past_of_a_pool_that_they_meet_late(site):
    await site.pool_with_a_past()
    await site.start("n")
    await site.call("n", "fire", "test", b"")
    await site.start("m", "n")
    await sleep(900)

    await site.join("n", "a")

    await site.runs_only_the_next_event("m")


async def test_two_new_machines_that_reboot_before_they_meet_the_pool_skip_its_past(site):
    await site.pool_with_a_past()
    await site.pool("nm", files=True)
    for name in "nm":
        await site.call(name, "close")
        await sleep(20)
        await site.start(name, files=True)
    await sleep(20)

    await site.join("n", "a")

    await site.runs_only_the_next_event("m")


async def test_two_new_machines_that_try_an_event_and_reboot_skip_the_past_of_the_pool(site):
    await site.pool_with_a_past()
    await site.pool("nm", files=True)
    await site.fire("n", "trial")
    await sleep(5)
    await site.call("m", "close")
    await sleep(20)
    await site.start("m", files=True)
    await sleep(20)

    await site.join("m", "a")

    await site.runs_only_the_next_event("m")


async def test_two_new_machines_that_each_had_an_event_and_reboot_skip_the_past_of_the_pool(site):
    await site.pool_with_a_past()
    await site.start("m", files=True)
    await site.call("m", "fire", "test", b"")
    await site.start("n", "m", files=True)
    await sleep(2)
    await site.call("m", "fire", "test", b"")
    await sleep(2)
    await site.call("n", "close")
    await site.start("n", files=True)
    await sleep(3)

    await site.join("m", "a")

    await site.runs_only_the_next_event("n", after=20)


async def test_a_newcomer_with_a_slow_clock_skips_the_past_of_a_seed_that_answers_late(site):
    await site.pool("abc")
    await site.fire("a", "old")
    await sleep(2)
    site.clock_errors["n"] = -60.0
    site.loop.machines["c"].pause(6)
    await sleep(0.2)

    await site.start("n", "c")

    await site.runs_only_the_next_event("n", after=15)


async def test_an_old_event_keeps_its_age_on_the_way_through_a_third_member(site):
    await site.pool("abc")
    site.cut("a")
    await site.fire("a", "old")
    await sleep(40)
    await site.start("n", "b")
    await sleep(5)
    await site.fire("a", "new")
    site.loop.machines["n"].pause(4)
    site.cut()

    await site.join("a", "b")
    await site.kill("a")

    await sleep(20)
    assert site.ran["n"] == ["new"]


@both_sizes
@pytest.mark.parametrize("clock_error", [0, -HOUR])
async def test_a_busy_newcomer_gets_the_event_of_a_sender_that_is_joining_too(
    site, large, clock_error
):
    """With the slow clock, the pull also brings the old events, and their ages must decide."""
    await site.pool_with_a_past()
    site.clock_errors["n"] = clock_error
    await site.start("job")
    await site.start("n", "a")
    site.loop.machines["n"].pause(0.5)
    await sleep(0.2)

    await site.fire("job", "new", large=large)
    await site.join("job", "a")

    await sleep(45)
    assert site.ran["n"] == ["new"]


async def test_a_newcomer_that_is_cut_off_just_after_its_join_skips_the_past(site):
    await site.pool_with_a_past()
    await site.start("n", "a")

    site.cut("n")
    await sleep(90)
    site.cut()

    await site.runs_only_the_next_event("n", after=90)


async def test_both_sides_of_a_partition_get_each_others_events_also_a_newcomer(site):
    await site.pool_with_a_past()
    site.loop.machine_called("n")
    site.cut("c", "n")
    await sleep(45)
    await site.start("n", "c")
    await sleep(1)

    await site.fire("a", "left")
    await site.fire("n", "right")
    await sleep(60)
    site.cut()

    await sleep(90)
    assert sorted(site.ran["n"]) == ["left", "right"]
    assert [sorted(site.ran[name]) for name in "abc"] == [["left", "old", "old", "right"]] * 3


# Replays


async def test_a_join_can_ask_for_the_old_events(site):
    await site.pool_with_a_past()
    await site.start("n")

    await site.join("n", "a", ignore_old_events=False)

    await sleep(10)
    assert site.ran["n"] == ["old", "old"]


async def test_a_replay_has_no_effect_once_the_pool_has_dialed(site):
    await site.pool_with_a_past()
    await site.start("n")
    await site.join("a", "n")

    await site.join("n", "a", ignore_old_events=False)

    await site.runs_only_the_next_event("n")


async def test_an_ordinary_join_takes_back_a_replay_that_reached_nobody(site):
    await site.pool_with_a_past()
    await site.start("n")
    await site.join("n", "n", ignore_old_events=False)
    await site.join("n", "n")

    await site.join("a", "n")

    await site.runs_only_the_next_event("n")


# Wrong clocks, and restarts


@pytest.mark.parametrize(
    ("sender", "is_set_while_up", "reboots"),
    [("job", True, 0), ("a", False, 0), ("job", False, 1)],
    ids=["the clock is set", "a former peer fires", "a reboot shows the date ahead"],
)
async def test_a_clock_that_was_fast_at_the_first_boot_loses_nothing(
    site, sender, is_set_while_up, reboots
):
    await site.pool("ab", files=True)
    site.clock_errors["n"] = 300.0
    await site.start("n", "a", files=True)
    await sleep(20)
    if is_set_while_up:
        site.clock_errors.clear()
    await sleep(20)
    await site.call("n", "close")
    site.clock_errors.clear()
    for _ in range(reboots):
        await site.start("n", files=True)
        await sleep(5)
        await site.call("n", "close")
    if sender not in site.up:
        await site.start(sender, "a")

    await site.fire(sender, "new")
    await sleep(400)
    await site.start("n", files=True)

    await sleep(90)
    assert site.ran["n"] == ["new"]


async def test_gossip_of_a_slow_clock_does_not_wait_in_a_pool_that_has_had_events(site):
    await site.pool_with_a_past()
    await site.start("n", "a")
    await sleep(30)
    site.clock_errors["job"] = -HOUR
    await site.start("job", "a")
    await sleep(2)
    pulls = site.up["n"].node.stats["events_pulled"]

    await site.fire("job", "new")

    await sleep(1)
    assert site.ran["n"] == ["new"]
    assert site.up["n"].node.stats["events_pulled"] == pulls


@pytest.mark.parametrize(
    "change",
    [
        lambda data: data + b"garbage line\n",
        lambda data: data + bytes(200),
        lambda data: b"".join(x for x in data.splitlines(keepends=True) if x.startswith(b"alive")),
    ],
    ids=["a bad line", "zeros", "as Serf writes it before any event"],
)
async def test_a_snapshot_that_only_suggests_a_pool_loses_no_event_of_the_downtime(site, change):
    await site.pool("bc")
    file = site.folder / "snapshot"
    await site.start("a", "b", snapshot=file)
    await sleep(5)
    await site.call("a", "close")
    await sleep(60)
    await site.fire("b", "new")
    await sleep(5)
    file.write_bytes(change(file.read_bytes()))

    await site.start("a", snapshot=file)
    await sleep(100)

    assert site.ran["a"] == ["new"]


async def test_a_member_with_seeds_whose_snapshot_is_cut_off_skips_the_past(site):
    await site.pool_with_a_past()
    file = site.folder / "snapshot"
    await site.start("n", "a", snapshot=file)
    await sleep(5)
    await site.call("n", "close")
    file.write_bytes(file.read_bytes()[:40])
    await site.start("n", snapshot=file)

    await site.join("n", "n")

    await site.runs_only_the_next_event("n", after=100)


async def test_a_founder_whose_fast_clock_is_set_while_it_is_off_loses_nothing(site):
    await site.pool("ab")
    site.clock_errors["n"] = 300.0
    await site.start("n", "a", files=True)
    await site.fire("a", "first")
    await sleep(5)
    await site.call("n", "close")
    site.clock_errors.clear()
    await site.start("job", "a")
    await site.fire("job", "new")
    await sleep(400)

    await site.start("n", "a", files=True)
    await sleep(90)

    assert site.ran["n"] == ["new"]
