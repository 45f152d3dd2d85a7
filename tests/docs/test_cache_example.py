"""The sharded cache of docs/examples/ under faults, in virtual time."""

import asyncio
import importlib.util
import json
from functools import partial
from itertools import count, cycle

import pytest

from tests.support.driver import alive
from tests.support.pages import ROOT

pytestmark = pytest.mark.slow

MACHINES = ["web-1", "web-2", "web-3"]
KEYS = [f"key-{number}" for number in range(24)]


class Cache:
    """A worker on each machine. As under uvicorn, a restarted worker has a new name."""

    def __init__(self, pool):
        spec = importlib.util.spec_from_file_location(
            "asgi", ROOT / "docs/examples/asgi_service.py"
        )
        self.service = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(self.service)
        self.service.BIND = "0.0.0.0"
        self.service.SEEDS = MACHINES
        self.pool, self.workers, self.lives = pool, {}, count()
        for machine in MACHINES:
            pool.spawn(machine, partial(self.run, machine))

    async def run(self, machine):
        try:
            async with self.service.running_member(f"{machine}-{next(self.lives)}") as cluster:
                self.workers[machine] = cluster
                await self.visit(machine)
        finally:
            self.workers.pop(machine, None)

    async def visit(self, machine):
        await asyncio.Event().wait()

    async def settled(self, size=3):
        def agree():
            names = {worker.config.name for worker in self.workers.values()}
            return len(names) == size and all(alive(w) == names for w in self.workers.values())

        await self.pool.until(agree, within=180)

    async def call(self, machine, path, value=None):
        sent = asyncio.Queue()

        async def receive():
            return {"type": "http.request", "body": value.encode()}

        scope = {"type": "http", "path": path, "method": "PUT" if value else "GET"}
        await self.service.app(
            {**scope, "state": {"cluster": self.workers[machine]}}, receive, sent.put
        )
        return sent.get_nowait()["status"], json.loads(sent.get_nowait()["body"])

    async def read(self, machine):
        answers = {key: await self.call(machine, f"/items/{key}") for key in KEYS}
        assert {status for status, _ in answers.values()} == {200}, answers
        return {key: (answer["owner"], answer["value"]) for key, (_, answer) in answers.items()}

    async def write(self, machine, value):
        for key in KEYS:
            assert (await self.call(machine, f"/items/{key}", value))[0] == 200


class BusyCache(Cache):
    """Each worker gets writes for its third of the keys, so that a key's writes have an order."""

    def __init__(self, pool):
        self.busy, self.values = True, count()
        self.acknowledged, self.unsure = {}, set()
        super().__init__(pool)

    async def visit(self, machine):
        for key in cycle(KEYS[MACHINES.index(machine) :: 3]):
            await asyncio.sleep(1)
            if self.busy:
                self.unsure.add(value := f"{key} {next(self.values)}")
                status, answer = await self.call(machine, f"/items/{key}", value)
                assert (status, answer.get("value")) in {(200, value), (503, None)}
                if status == 200:
                    self.unsure.remove(value)
                    self.acknowledged[key] = value


@pytest.mark.gossip_cluster(nodes=1)
async def test_after_a_kill_every_key_has_a_live_owner_within_the_detection_time(gossip_cluster):
    cache = Cache(gossip_cluster)
    await cache.settled()
    await cache.write("web-1", "blue")
    before, victim = await cache.read("web-2"), cache.workers["web-3"].config.name
    # Two rounds of probes, the one that fails, the suspicion, and a second for the news.
    detection = 2 * 2 + 1 + cache.workers["web-1"].suspicion_timeout() + 1

    await gossip_cluster.kill("web-3")
    await asyncio.sleep(detection)

    after = await cache.read("web-1")
    kept = {key: item for key, item in before.items() if item[0] != victim}
    assert after == await cache.read("web-2")
    assert 0 < len(kept) < len(KEYS)
    assert {key: item for key, item in after.items() if item[1] == "blue"} == kept


@pytest.mark.gossip_cluster(nodes=1)
async def test_a_worker_that_was_cut_off_does_not_bring_old_values_back(gossip_cluster):
    cache = Cache(gossip_cluster)
    await cache.settled()
    await cache.write("web-1", "old")
    await gossip_cluster.partition(["web-3"])
    await asyncio.sleep(20)
    await cache.write("web-1", "new")

    await gossip_cluster.heal()
    await cache.settled()
    await asyncio.sleep(5)

    assert {value for _, value in (await cache.read("web-3")).values()} == {"new", None}


@pytest.mark.parametrize("crashes", [[], ["restart", "kill"]], ids=["network", "crashes"])
@pytest.mark.gossip_cluster(nodes=1, seeds=3)
async def test_the_cache_recovers_from_chaos(gossip_cluster, crashes):
    cache = BusyCache(gossip_cluster)
    await cache.settled()
    await gossip_cluster.until(lambda: len(cache.acknowledged) == len(KEYS))

    await gossip_cluster.chaos(60, ["partition", "loss", "pause", *crashes], MACHINES)
    cache.busy = False
    await cache.settled()
    await asyncio.sleep(15)

    items = await cache.read("web-1")
    assert items == await cache.read("web-2") == await cache.read("web-3")
    if not crashes:  # a worker that dies cannot ask for its keys to be dropped
        for key, (_, value) in items.items():
            assert value in {None, cache.acknowledged[key], *cache.unsure}
    await cache.write("web-2", "last")
    await asyncio.sleep(5)
    assert {value for _, value in (await cache.read("web-3")).values()} == {"last"}
    _, answer = await cache.call("web-1", "/keys")
    assert {key: name for name, keys in answer["keys"].items() for key in keys} == {
        key: owner for key, (owner, _) in items.items()
    }
