"""One server on one etcd, beside one server of Consul. Our CPU time includes etcd's."""

import json
from functools import partial
from itertools import count
lazy from collections.abc import Callable

from simulations.bench.features.agents import MAX_OPERATIONS, Api, start
from simulations.bench.features.gaps import CONSUL, Job
from simulations.bench.features.keys import FIRST_KEY, time_keys
from simulations.bench.served import Catalog
from simulations.local.usage import cpu_seconds
from simulations.peers.etcd import EtcdCluster
lazy from simulations.bench.features.trial import Trial

__all__ = ["UNLIKE", "measure"]

UNLIKE = """our figures are the sum of two processes, the agent and etcd. Consul's are of one.
A lone Consul server confirms a ?consistent read in its own memory, while the agent asks etcd."""


async def measure(trial: Trial) -> None:
    """Time the keys, the catalog and locks."""
    trial.extra_settles = 20  # etcd sends a write's events for up to 30 ms after its answer
    settings, members = {}, []
    if trial.system != CONSUL:
        etcd = await trial.stack.enter_async_context(EtcdCluster(trial.folder, 1))
        settings, members = {"store": etcd.url()}, etcd.members
    server = await start(trial, "server", settings)

    def cpu() -> float:
        return server.cpu() + sum(cpu_seconds(member.process.pid) for member in members)

    api = await Api.open(trial, server)
    keys = await time_keys(trial, api, cpu)
    consistent = api.reading(f"/v1/kv/{FIRST_KEY}?consistent", has=FIRST_KEY)
    await trial.time("read with ?consistent", Job.CONSTANT, keys, consistent, cpu=cpu)
    await _time_many_keys(trial, api, cpu)
    await _time_catalog(trial, api, cpu)
    await trial.time("lock, and end the session", Job.CONSTANT, keys, partial(_lock, api), cpu=cpu)


async def _time_many_keys(trial: Trial, api: Api, cpu: Callable[[], float]) -> None:
    written = trial.input(MAX_OPERATIONS // 10, "keys")
    write = partial(api.put_all, [f"batch/{number}" for number in range(written.size)])
    await trial.time("write in a transaction", Job.LINEAR, written, write, cpu=cpu)

    deleted = trial.input(100, "keys")
    fill = partial(api.put_all, [f"old/{number}" for number in range(deleted.size)])
    delete = partial(api.call, "DELETE", "/v1/kv/old/?recurse", has="true")
    await trial.time("delete a prefix", Job.LINEAR, deleted, delete, cpu=cpu, prepare=fill)


async def _time_catalog(trial: Trial, api: Api, cpu: Callable[[], float]) -> None:
    outputs = map(str, count())

    async def update_check() -> None:
        await api.register([catalog.registration(0, next(outputs))])

    nodes = trial.input(50, "nodes")
    catalog = Catalog(nodes.size, 2)
    await api.served.fill(catalog)
    await trial.time("update a check", Job.CONSTANT, nodes, update_check, cpu=cpu)

    services = trial.input(20, "services of its node")
    catalog = Catalog(1, services.size)
    await api.served.fill(catalog)
    await trial.time("update a check", Job.CONSTANT, services, update_check, cpu=cpu)


async def _lock(api: Api) -> None:
    created = await api.call("PUT", "/v1/session/create", {"LockDelay": "0s"}, has="ID")
    session = json.loads(created.body)["ID"]
    await api.call("PUT", f"/v1/kv/lock?acquire={session}", has="true")
    await api.call("PUT", f"/v1/session/destroy/{session}", has="true")
