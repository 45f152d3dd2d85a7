"""Worker processes find their ports and each other, in virtual time."""

import asyncio
import random
from contextlib import AsyncExitStack, asynccontextmanager
from unittest.mock import patch

import pytest

from gossip import Cluster, Config, ConfigError, MemberStatus, Workers
from gossip.joining.workers import CHECK_INTERVAL, WorkerMembership
from tests.gossip.simulated.test_ask import nothing_fails_in_the_background  # noqa: F401 - a fixture
from tests.support.driver import alive

pytestmark = [pytest.mark.slow, pytest.mark.gossip_cluster(nodes=1)]
PORTS = range(9000, 9004)
HOST = "10.9.0.1"


@asynccontextmanager
async def service(pool):
    """Yield a function that starts a worker. Faults can hit each alone, although they share a host."""
    async with AsyncExitStack() as stack:

        async def start(
            name, *, within=0.5, host=HOST, ports=PORTS, seeds=(), on_flush=lambda _: None
        ):
            cluster = Cluster(Config.lan(name, bind=host), workers=Workers(ports, seeds))
            cluster.on_event("flush", on_flush)
            stack.push_async_callback(cluster.close)
            with pool.on(name):
                async with asyncio.timeout(within):
                    await cluster.start()
            return cluster

        yield start


async def test_workers_that_start_together_meet_and_use_up_the_range(gossip_cluster):
    async with service(gossip_cluster) as start:
        workers = await asyncio.gather(*map(start, "abcd"))

        assert {worker.config.port for worker in workers} == set(PORTS)
        assert [alive(worker) for worker in workers] == [set("abcd")] * 4
        with pytest.raises(OSError, match=r"9000 to 9003 .* are all taken"):
            await start("e")


async def test_the_watch_over_the_ports_skips_the_members_of_other_hosts(gossip_cluster):
    async with service(gossip_cluster) as start:
        worker = await start("a", seeds=[gossip_cluster.address("node1")])
        with patch.object(WorkerMembership, "_is_in_range", return_value=True) as looks:
            await asyncio.sleep(2 * CHECK_INTERVAL)

        assert alive(worker) == {"a", "node1"}
        assert {call.args[0].name for call in looks.call_args_list} == {"a"}


async def test_a_replacement_on_the_first_port_knows_the_others_at_once(gossip_cluster):
    async with service(gossip_cluster) as start:
        first, second, _ = [await start(name) for name in "abc"]
        await first.deliver("flush", b"old")
        await first.close()
        flushes = []

        new = await start("new", on_flush=flushes.append)
        receipts = await new.deliver("flush", b"new", handled=True)

        assert new.local_address == (HOST, PORTS[0])
        assert second.member("a").status is MemberStatus.LEFT
        assert (receipts.complete, set(receipts.members)) == (True, {"b", "c", "new"})
        assert [event.payload for event in flushes] == [b"new"]


@pytest.mark.parametrize("seed", [1, 17, 37, 42, 54, 59])  # they fail with a single farewell
async def test_no_old_worker_stays_listed_after_a_reload(gossip_cluster, seed):
    dice = random.Random(seed)
    ports = range(9000, 9008)

    async def soon(work):
        await asyncio.sleep(dice.uniform(0, 0.15))
        return await work

    async with service(gossip_cluster) as start:
        old = [await start(name, ports=ports) for name in "abc"]
        await asyncio.sleep(dice.uniform(0, 3))
        for name in "abc":
            await gossip_cluster.delay(dice.uniform(0, 0.04), name)
        starts = asyncio.gather(*(soon(start(name, ports=ports, within=2)) for name in "xyz"))
        await asyncio.gather(*(soon(worker.close()) for worker in old))

        for worker in await starts:
            assert {m.name for m in worker.members() if m.status is not MemberStatus.LEFT} == set(
                "xyz"
            )


async def test_a_slow_sibling_is_awaited(gossip_cluster):
    async with service(gossip_cluster) as start:
        await start("a")
        await gossip_cluster.pause("a", 6)

        assert alive(await start("b", within=7)) == {"a", "b"}


async def test_a_stopped_sibling_only_delays_a_start(gossip_cluster, caplog):
    async with service(gossip_cluster) as start:
        await start("a")
        await gossip_cluster.pause("a", 60)

        await start("b", within=10.5)
        last = await start("c", within=1.5)

        assert f"keeps trying address={HOST}:9000" in caplog.text
        assert alive(last) == {"b", "c"}
        await gossip_cluster.until(lambda: alive(last) == set("abc"), within=55)


async def test_a_host_is_found_without_its_first_port_and_after_its_own_start(gossip_cluster):
    async with service(gossip_cluster) as start:
        first, _ = [await start(name) for name in "ab"]
        await first.close()

        remote = await start("c", host="10.9.0.2", seeds=[HOST, " 10.9.0.3", ""], within=1.5)
        assert alive(remote) == {"b", "c"}

        await start("d", host="10.9.0.3")
        await gossip_cluster.until(lambda: alive(remote) == set("bcd"), within=90)


async def test_a_killed_sibling_is_removed_and_a_stopped_one_is_not(gossip_cluster):
    async with service(gossip_cluster) as start:
        first, _, _ = [await start(name) for name in ("a", "killed", "stopped")]

        await gossip_cluster.kill("killed")
        await gossip_cluster.pause("stopped", 90)
        await asyncio.sleep(60)

        assert first.member("killed").status is MemberStatus.LEFT
        assert first.member("stopped").status is MemberStatus.FAILED
        await gossip_cluster.until(lambda: "stopped" in alive(first), within=60)
        assert (await first.deliver("flush", handled=True)).complete


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ([(9000, 9010)], TypeError),
        ([range(9000)], ConfigError),
        ([range(9000, 32)], ConfigError),
        ([range(32)], ConfigError),
        ([PORTS, "web-1"], TypeError),
        ([PORTS, ["web-1:http"]], ConfigError),
        ([PORTS, [], None], TypeError),
    ],
)
def test_wrong_settings_are_refused(arguments, error):
    with pytest.raises(error):
        Workers(*arguments)
