"""Runs one seed: some writes, a restart of the server, and more writes."""

import asyncio
import random
from tempfile import TemporaryDirectory

from tests.agent.http.indexes.entries import SERVER
from tests.agent.http.indexes.findings import Findings
from tests.agent.http.indexes.observer import Observer
from tests.agent.http.indexes.writes import TTL, Writes
from tests.support.agents import eventually
from tests.support.etcd import etcd_cluster
from tests.support.forwarding import server
from tests.support.loops import LoopbackLoop

STEPS = (60, 20)
"""The requests before and after the restart."""


def check_on_sqlite(seed, steps=STEPS):
    """Return the findings of a seed in virtual time."""
    with asyncio.Runner(loop_factory=LoopbackLoop) as runner:
        return runner.run(_check(seed, steps, {"bootstrap": True}))


def check_on_etcd(seed, steps, folder):
    """Return the findings of a seed on a real etcd, which keeps its files in a folder."""

    async def with_etcd():
        async with etcd_cluster(folder) as etcd:
            return await _check(seed, steps, {"store": etcd.url()})

    return asyncio.run(with_etcd())


async def _check(seed, steps, storage):
    findings = Findings()
    observer = Observer(findings)
    writes = Writes(random.Random(seed), findings.steps)
    with TemporaryDirectory() as folder:
        for count in steps:
            findings.steps.append("the server starts")
            async with server(
                SERVER, "dc1", data_dir=folder, session_ttl_min=TTL, **storage
            ) as one:
                await _wait_until_leading(one)
                writes.server = one
                async with observer.watching(one):
                    await _send(count, writes, observer, findings)
            if findings.faults:
                break
    return findings


async def _wait_until_leading(one):
    await eventually(lambda: one.agent.leads and one.store.catalog.instances("consul"), within=60)


async def _send(count, writes, observer, findings):
    for _ in range(count):
        await writes.send_one()
        await observer.catch_up()
        if findings.faults:
            return
