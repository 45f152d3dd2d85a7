"""After `retry_join`, a cluster stays joined to its seeds at a bounded cost. In virtual time."""

import asyncio
import logging
from typing import Any
lazy from collections.abc import Iterator

import pytest

from gossip import Cluster, Config, UserEvent
from gossip.system.resolve import MAX_RESOLVED
from simulations.virtual.machine import VirtualMachine
lazy from simulations.fixture.virtual import VirtualCluster

pytestmark = [pytest.mark.slow, pytest.mark.gossip_cluster(nodes=1)]


class Site:
    """Starts members, and counts their dials and lookups. Members make no periodic exchanges."""

    def __init__(self, pool: VirtualCluster) -> None:
        self.pool = pool
        self.dns = pool.loop.dns
        self.dials: list[str] = []
        self.lookups = 0
        self.open = self.most_open = 0
        self.forwards: dict[str, str] = {}
        """The machine to which a service address leads."""
        self.clusters: list[Cluster] = []

    async def start(self, name: str, *seeds: str, **options: Any) -> Cluster:
        with self.pool.on(name):
            cluster = Cluster(Config.lan(name, push_pull_interval=0))
            self.clusters.append(cluster)
            await cluster.start()
            if seeds:
                await cluster.retry_join(seeds, **options)
        return cluster

    async def cost(self, seconds: float) -> tuple[int, int]:
        """Return the dials and the lookups in the next seconds."""
        self.dials.clear()
        self.lookups = 0
        await asyncio.sleep(seconds)
        return len(self.dials), self.lookups


@pytest.fixture
def site(gossip_cluster: VirtualCluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    site = Site(gossip_cluster)
    loop, connect = gossip_cluster.loop, VirtualMachine.connect
    getaddrinfo = loop.getaddrinfo

    async def counted_connect(machine: VirtualMachine, ip: str, port: int) -> Any:
        site.dials.append(ip)
        if ip.startswith("10.99."):
            site.open += 1
            site.most_open = max(site.most_open, site.open)
            try:
                await asyncio.Event().wait()
            finally:
                site.open -= 1
        if ip in site.forwards:
            ip = loop.machines[site.forwards[ip]].ip
        return await connect(machine, ip, port)

    async def counted_lookup(host: str, port: int, **options: Any) -> Any:
        site.lookups += 1
        if host in {"hangs", "slow"}:
            await asyncio.sleep(1e6 if host == "hangs" else 3)
        return await getaddrinfo(host, port, **options)

    monkeypatch.setattr(VirtualMachine, "connect", counted_connect)
    monkeypatch.setattr(loop, "getaddrinfo", counted_lookup)
    yield site
    for cluster in site.clusters:
        loop.run_until_complete(cluster.close())


def black_holes(count: int) -> list[str]:
    return [f"10.99.{number // 250}.{number % 250 + 1}" for number in range(count)]


def alive(cluster: Cluster) -> int:
    """Count the members that SWIM has alive. Serf may list one that has returned as leaving."""
    return cluster.node.membership.table.alive


async def whole(*clusters: Cluster, within: float) -> None:
    await asyncio.sleep(within)
    assert [alive(cluster) for cluster in clusters] == [len(clusters)] * len(clusters)


async def test_r16_members_whose_name_gave_only_themselves_meet_much_later(
    site: Site, caplog: pytest.LogCaptureFixture
) -> None:
    site.dns["pool"] = ["a"]
    a = await site.start("a", "pool")
    assert (await site.cost(600))[0] == 0
    assert not a.joiner.misses_seeds
    assert not [record for record in caplog.records if record.levelno >= logging.WARNING]
    b = await site.start("b")

    site.dns["pool"] = ["a", "b"]

    await whole(a, b, within=10)


@pytest.mark.parametrize(
    ("seeds", "settling"), [(["b"], 1400), (["a", "b"], 60)], ids=["waiting", "returned"]
)
async def test_r17_a_lone_member_stays_quiet_and_finds_its_seed_within_10_s(
    site: Site, caplog: pytest.LogCaptureFixture, seeds: list[str], settling: float
) -> None:
    a, b = await site.start("a"), await site.start("b")
    await site.pool.partition(["a"])
    joining = asyncio.create_task(a.retry_join(seeds))
    await asyncio.sleep(settling)
    caplog.clear()
    await asyncio.sleep(300)
    assert a.joiner.misses_seeds
    assert len(caplog.records) <= 1

    await site.pool.heal()

    await whole(a, b, within=10)
    assert await joining == 1


@pytest.mark.parametrize(("workers", "pause"), [(1, 0), (2, 0), (2, 300), (10, 30)])
async def test_r16_a_redeployed_seed_that_lists_only_itself_is_found(
    site: Site, workers: int, pause: float
) -> None:
    seed = await site.start("s", "s")
    others = [await site.start(f"w{number}", "s") for number in range(workers)]
    await asyncio.sleep(40)
    await seed.leave()
    await asyncio.sleep(5)  # it still answers, which must not make its address an alias
    await seed.close()
    await asyncio.sleep(pause)

    await whole(await site.start("s", "s"), *others, within=10)


async def test_r16_a_successor_at_the_address_of_a_suspect_seed_is_joined(site: Site) -> None:
    seed = await site.start("s", "s")
    worker = await site.start("w", "s")
    await seed.close()
    with site.pool.on("s"):
        async with Cluster(Config.lan("successor")) as successor:
            await asyncio.sleep(4.5)

            assert successor.member("w") is not None
            assert "s" in worker.suspects()


async def test_a_program_that_misses_a_member_seeks_as_often_as_a_lone_one(site: Site) -> None:
    b, a = await site.start("b"), await site.start("a")
    a.joiner.is_wanting = lambda: True
    await a.retry_join(["b", *black_holes(1)])

    assert alive(b) == 2
    assert (await site.cost(60))[0] >= 12


async def test_paced_attempts_have_no_dials_between_them(site: Site) -> None:
    a = await site.start("a")
    joining = asyncio.create_task(a.joiner.retry(black_holes(1), lambda *_: 50, paced=True))

    assert (await site.cost(150))[0] == 3
    joining.cancel()


async def test_r16_two_groups_meet_within_90_s(site: Site) -> None:
    members = []
    for side in "ab":
        site.dns[f"seeds-{side}"] = [f"{side}0", *black_holes(3)]
        members += [await site.start(f"{side}{n}", f"seeds-{side}") for n in range(6)]
    await asyncio.sleep(100)

    site.dns["seeds-a"] = site.dns["seeds-b"] = ["a0", "b0", *black_holes(100)]

    await whole(*members, within=90)


@pytest.mark.parametrize("size", [4, 12])
async def test_the_cost_of_a_whole_pool_does_not_grow_with_its_size(site: Site, size: int) -> None:
    site.dns["pool"] = ["m0"]
    for number in range(size):
        await site.start(f"m{number}", "pool")
    await asyncio.sleep(20)
    dials, lookups = await site.cost(180)
    assert dials == 0
    assert lookups < 40

    site.dns["pool"] = ["m0", *black_holes(1)]

    assert 0 < (await site.cost(180))[0] < 40


async def test_hundreds_of_dead_addresses_are_bounded_and_do_not_hide_a_new_one(site: Site) -> None:
    site.dns["pool"] = ["a", *black_holes(600)]
    a, b = await site.start("a", "pool"), await site.start("b")
    await asyncio.sleep(120)
    assert set(site.dials) >= set(black_holes(600))
    assert site.most_open < MAX_RESOLVED + 100
    assert (await site.cost(60))[0] <= 420

    site.dns["pool"].append("b")
    await whole(a, b, within=10)

    await b.leave()
    await b.close()
    await asyncio.sleep(200)
    await whole(a, await site.start("b"), within=10)


@pytest.mark.parametrize("target", ["a", "b"])
async def test_an_address_that_leads_to_a_known_member_is_dialed_rarely(
    site: Site, target: str
) -> None:
    site.forwards["10.96.0.1"] = target
    known = [await site.start("b")] if target == "b" else []
    a = await site.start("a", "10.96.0.1")
    await asyncio.sleep(100)
    await site.cost(600)
    assert site.dials.count("10.96.0.1") <= 14
    assert not a.joiner.misses_seeds
    c = await site.start("c")

    site.forwards["10.96.0.1"] = "c"

    await whole(a, c, *known, within=90)


async def test_the_own_port_on_loopback_is_dialed_once(site: Site) -> None:
    site.forwards["127.0.0.1"] = "a"
    await site.start("a", "127.0.0.1")

    assert await site.cost(600) == (0, 0)


async def test_names_that_hang_or_fail_do_not_block_a_slow_one(site: Site) -> None:
    a = await site.start("a", "a", "hangs", "unknown", "slow")
    b = await site.start("b")

    site.dns["slow"] = ["b"]

    await whole(a, b, within=10)


async def test_an_address_that_a_name_has_lost_is_not_dialed(site: Site) -> None:
    site.dns["pool"] = black_holes(1)
    await site.start("a", "a", "pool")

    del site.dns["pool"]

    await asyncio.sleep(1)
    assert (await site.cost(60))[0] == 0


async def test_further_calls_add_seeds_but_no_work_and_a_cancelled_one_adds_nothing(
    site: Site,
) -> None:
    first, second = black_holes(2)
    a = await site.start("a", "a", first)
    for _ in range(3):
        await a.retry_join(["a", first])
    await a.retry_join(["a"])
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(a.retry_join([second]), 30)

    assert 10 < (await site.cost(60))[0] < 20
    assert set(site.dials) == {first}

    await a.leave()
    assert await site.cost(60) == (0, 0)


@pytest.mark.parametrize("dialer", ["old", "new"])
@pytest.mark.parametrize("ignore_old_events", [True, False])
async def test_a_newcomer_that_first_reached_only_itself_skips_old_events_whoever_dials(
    site: Site, dialer: str, ignore_old_events: bool
) -> None:
    site.dns.update({"seeds-old": ["old"], "seeds-new": ["new"]})
    old = await site.start("old", "seeds-old")
    await old.fire("reboot")
    new = await site.start("new", "seeds-new", ignore_old_events=ignore_old_events)
    events = new.subscribe(kinds=(UserEvent,))

    site.dns[f"seeds-{dialer}"] = ["old", "new"]
    await whole(old, new, within=10)
    await old.fire("later")

    assert (await anext(events)).name == ("later" if ignore_old_events else "reboot")


async def test_a_member_that_returns_through_a_seed_gets_the_events_that_it_missed(
    site: Site,
) -> None:
    seed = await site.start("s")
    member = await site.start("m", "s")
    events = member.subscribe(kinds=(UserEvent,))
    await site.pool.partition(["m"])
    await asyncio.sleep(60)
    await seed.force_leave("m", prune=True)
    await member.force_leave("s", prune=True)
    await seed.fire("missed")

    await site.pool.heal()

    await whole(seed, member, within=10)
    assert (await anext(events)).name == "missed"
