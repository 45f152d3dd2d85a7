"""Both engines give the same answers, refusals, state and topics for random writes of every kind."""

import asyncio
import random
import uuid

import pytest

from agent.config.etcd import EtcdSettings
from agent.model.entries import (
    CheckEntry,
    Deregistration,
    NodeEntry,
    Registration,
    ServiceEntry,
    SessionEntry,
    Status,
    StoreError,
    TokenEntry,
)
from agent.store import transfer, writes
from agent.store.watch import Topic
from gossip.errors import GossipError
from tests.support.etcd import contents, opened

pytestmark = pytest.mark.system

KEYS = ("a", "a/b", "a/é", "ab", "b")
NODES = ("n", "N", "n/s", "n%2Fs")
SERVICES = ("web", "db/1")
TOPICS = [
    *(Topic(kind, key) for kind in ("key", "prefix") for key in KEYS),
    *(Topic(kind, node.lower()) for kind in ("node", "checks-of-node") for node in NODES),
    *(
        Topic(kind, name)
        for kind in ("service", "health", "checks-of-service")
        for name in SERVICES
    ),
    *(Topic("state", state) for state in ("any", *Status)),
    *map(Topic, ("nodes", "services", "instances", "sessions", "tokens")),
]


def random_write(rng, store, sessions):
    pick = rng.choice

    def session():
        return pick([one.id for one in store.sessions.all()] + sessions[-2:])

    def key_operation():
        verb, key = (
            pick([*sorted(writes.KEY_WRITES), "set", "lock", "lock", "get", "get-tree"]),
            pick(KEYS),
        )
        return writes.KeyOperation(
            verb,
            key,
            pick((b"", b"\xff" * 300)),
            pick((0, 2**64 - 1)),
            pick((0, store.keys.index(key))),
            session(),
        )

    name = pick(NODES)
    node = NodeEntry(
        node=name, address=pick("xy"), id=pick(("", "", str(uuid.UUID(int=pick((1, 2))))))
    )
    service = ServiceEntry(node=name, id=pick(SERVICES), service=pick(SERVICES), tags=(pick("xy"),))
    check = CheckEntry(
        node=name,
        check_id=pick(("c", "serfHealth")),
        name="c",
        status=pick(list(Status)),
        service_id=pick(("", *SERVICES)),
    )
    if rng.random() < 0.12:
        sessions.append(f"s{len(sessions)}")
        entry = SessionEntry(
            id=sessions[-1],
            node=name,
            lock_delay_ns=pick((0, 60 * 10**9)),
            behavior=pick(("release", "delete")),
            node_checks=pick(((), ("c",))),
        )
        return writes.CreateSession(entry)
    return pick(
        [
            *(key_operation() for _ in range(8)),
            *[Registration(node=node, service=pick((None, service)), checks=pick(((), (check,))))]
            * 5,
            Deregistration.of(pick((node, service, check))),
            writes.Txn(
                (
                    key_operation(),
                    writes.CatalogOperation(pick(("set", "delete")), pick((node, service, check))),
                    key_operation(),
                )
            ),
            writes.EndSessions((session(),)),
            writes.RenewSession(session()),
            *[writes.EndLockDelay(pick(sessions))] * 2,
            writes.PutToken(
                TokenEntry(id=pick("tu"), management=pick((False, True))),
                bootstrap=pick((False, True)),
            ),
            writes.DeleteToken(pick("tu")),
        ]
    )


async def outcome(store, write):
    try:
        return await store.write(write)
    except StoreError as error:
        return type(error), str(error)


@pytest.mark.search(seed=[1, 4])
@pytest.mark.any_seed
@pytest.mark.parametrize(("seed", "together"), [(1, 1), (2, 1), (3, 4), (4, 20)])
async def test_both_engines_agree_after_every_write(etcd, a, b, seed, together):
    rng, sessions = random.Random(seed), ["unknown"]
    async with opened(None) as reference:
        reference.timers.switch(active=False)
        for _ in range(300):
            batch, before = (
                [random_write(rng, reference, sessions) for _ in range(together)],
                reference.index,
            )
            expected, found = [
                await asyncio.gather(*(outcome(store, write) for write in batch))
                for store in (reference, rng.choice((a, b)))
            ]
            assert found == expected
            await asyncio.gather(a.confirm(), b.confirm())
            assert contents(a) == contents(b) == contents(reference)
            assert list(map(a.mirror.changed_at, TOPICS)) == list(map(b.mirror.changed_at, TOPICS))
            woken, wanted = (
                {topic for topic in TOPICS if store.mirror.changed_at(topic) > before}
                for store in (a, reference)
            )
            # What is created and removed inside one transaction was never visible, and wakes nobody.
            is_single = together == 1 and not isinstance(batch[0], writes.Txn)
            assert woken == wanted if is_single else woken <= wanted
        async with opened(etcd.url()) as fresh:
            assert contents(fresh) == contents(reference)
    assert a.stats()["etcd_reloads"] == b.stats()["etcd_reloads"] == 0


async def test_a_copy_to_etcd_and_back_keeps_every_entry(etcd, tmp_path, monkeypatch):
    monkeypatch.setattr("agent.store.etcd.transaction.MAX_BYTES", 1000)
    rng, sessions = random.Random(5), ["unknown"]
    first, last, shared = tmp_path / "first.db", tmp_path / "last.db", EtcdSettings(etcd.url())
    async with opened(first) as source:
        while not all(contents(source)):
            await outcome(source, random_write(rng, source, sessions))
        with pytest.raises(ZeroDivisionError):
            await transfer.copy(first, shared, lambda *_: 1 / 0)
        async with opened(etcd.url(), reachable=False) as early:
            assert early.index == 0, "an interrupted copy is not served"
        copied = await transfer.copy(first, shared, print)
        assert sorted(map(repr, await transfer.copy(shared, last, print))) == sorted(
            map(repr, copied)
        )
        for where, target in ((etcd.url(), shared), (last, last)):
            async with opened(where) as store:
                assert contents(store) == contents(source)
                assert store.index > source.index
            with pytest.raises(GossipError, match="not empty"):
                await transfer.copy(first, target, print)
