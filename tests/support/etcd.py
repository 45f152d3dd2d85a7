"""Stores on a genuine etcd."""

import asyncio
import re
import shlex
from contextlib import asynccontextmanager
from functools import partial

from agent.cli import main
from agent.config.etcd import EtcdSettings
from agent.store import transfer
from agent.store.etcd.client import encode
from agent.store.etcd.election import Peer
from agent.store.etcd.engine import EtcdEngine
from agent.store.etcd.upkeep import USED
from agent.store.store import Store
from agent.store.writes import KeyOperation
from simulations.peers.etcd import EtcdCluster
from tests.support.agents import eventually
from tests.support.prerequisites import require


def etcd_cluster(folder, size=1, *arguments, **options):
    quick = ("--heartbeat-interval=10", "--election-timeout=100") if size == 1 else ()
    require("etcd")
    return EtcdCluster(folder, size, arguments=[*quick, *arguments], **options)


@asynccontextmanager
async def opened(where, *, reachable=True, **settings):
    """A store on an etcd URL, in a file, or in memory.

    If etcd's first answer is late, a store starts in an outage. Wait for its end if `reachable`.
    """
    store = Store(EtcdEngine(EtcdSettings(where, **settings)) if isinstance(where, str) else where)
    try:
        await store.start()
        if reachable and isinstance(where, str):
            await eventually(lambda: not store.engine.barrier.is_down, within=30)
        yield store
    finally:
        await store.close()


@asynccontextmanager
async def leading(store, name="a"):
    task = asyncio.create_task(store.engine.election.run(lambda: Peer(name, "", ""), lambda: True))
    try:
        await eventually(lambda: store.engine.term, within=30)
        yield
    finally:
        task.cancel()
        await asyncio.wait([task])


def put(key, value=b""):
    return KeyOperation("set", key, value)


async def fill_to(store, size):
    """Write keys until etcd uses `size` bytes. Its metric lags, so wait for it every 100 kB.

    They bypass the store, whose writes also leave outdated records in every page. Compacting those
    would copy all pages at once, which exceeds a small quota.
    """
    client = store.engine.client

    async def used():
        return (await client.metrics(client.members[0], 30))[USED]

    async def differs_from(before):
        return await used() != before

    while (before := await used()) < size:
        for number in range(10):
            key = f"gossip/filler/{before}/{number}".encode()
            await client.call("kv/put", {"key": encode(key), "value": encode(bytes(10_000))})
        await eventually(partial(differs_from, before))


def contents(store):
    catalog = store.catalog
    return [
        catalog.nodes(),
        catalog.services(),
        catalog.checks(),
        store.keys.tree(""),
        store.sessions.all(),
        store.tokens.all(),
    ]


async def swap_disk(etcd, *, keep_as, use=None):
    """Restart the only member on the folder `use`, or without data. The old data stays in `keep_as`."""
    (member,) = etcd.members
    await member.process.kill()
    (member.folder / "data").rename(member.folder / keep_as)
    if use:
        (member.folder / use).rename(member.folder / "data")
    await member.process.start()
    await etcd.leader()


async def begin_empty(url):
    """Accept the loss of the store, as an operator does."""
    return await transfer.mark_restored(EtcdSettings(url), begin_empty=True)


async def follow_advice(text, action, **placeholders):
    """Run the `gossip store ACTION` that a message names, and return its exit status."""
    (command,) = re.findall(f"`gossip (store {action} [^`]*)`", text)
    words = [str(placeholders.get(word, word)) for word in shlex.split(command)]
    return await asyncio.to_thread(main, words)
