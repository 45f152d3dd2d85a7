"""Large writes, a full etcd, and compaction."""

import asyncio
import os
import re
from pathlib import Path

import pytest

from agent.config.etcd import EtcdSettings
from agent.model.entries import (
    CheckEntry,
    Deregistration,
    DiskError,
    KeyEntry,
    NodeEntry,
    Registration,
    ServiceEntry,
    SessionEntry,
)
from agent.store import transfer
from agent.store.etcd import snapshot, upkeep
from agent.store.etcd.client import EtcdClient, EtcdError, encode, span
from agent.store.rules.draft import Draft
from agent.store.sqlite import Loaded
from agent.store.writes import CreateSession, EndSessions, KeyOperation, Txn
from gossip.errors import GossipError
from tests.support import internals
from tests.support.agents import eventually
from tests.support.etcd import contents, etcd_cluster, fill_to, leading, opened, put

pytestmark = pytest.mark.system

NODE = NodeEntry(node="n", address="x")
LARGE = bytes(512 * 1024)


async def fill(etcd, entries):
    client = EtcdClient(EtcdSettings(etcd.url()))
    await internals.write_etcd(transfer)(client, Loaded(2, entries), lambda *_: None)
    await client.close()


def key_entry(name, value=b"", session=""):
    return KeyEntry(name, value, 0, 0, session, 2, 2)


def cpu_seconds(etcd):
    fields = Path(f"/proc/{etcd.members[0].process.pid}/stat").read_text().split()
    return int(fields[13]) / os.sysconf("SC_CLK_TCK")


@pytest.mark.skipif(not Path("/proc").is_dir(), reason="reads etcd's CPU time from /proc")
async def test_following_a_large_delete_costs_etcd_about_as_much_as_storing_the_keys(etcd):
    await fill(etcd, [key_entry(f"jobs/{n:044}") for n in range(30_000)])
    async with opened(etcd.url()) as a, opened(etcd.url()) as b:
        before = cpu_seconds(etcd)
        await a.write(KeyOperation("delete-tree", "jobs/"))
        await b.confirm()
        assert not b.keys.tree("")
        assert cpu_seconds(etcd) - before < 2 * before


async def test_large_values_are_loaded_in_small_pages(etcd, monkeypatch):
    monkeypatch.setattr(snapshot, "PAGE_BYTES", 100_000, raising=False)
    nodes = [NodeEntry(node=f"n{n}", address="x") for n in range(200)]
    await fill(etcd, [*nodes, *(key_entry(f"k{n}", bytes(10_000)) for n in range(100))])
    call, sizes = EtcdClient.call, []

    async def measured(*arguments, **options):
        answer = await call(*arguments, **options)
        sizes.append(len(str(answer)))
        return answer

    monkeypatch.setattr(EtcdClient, "call", measured)
    async with opened(etcd.url()) as store:
        assert (len(store.catalog.nodes()), len(store.keys)) == (200, 100)
    assert max(sizes) < 200_000


async def test_each_step_of_a_session_end_works_on_a_bounded_number_of_locks(etcd, monkeypatch):
    session = SessionEntry(id="s", node="n", behavior="delete", lock_delay_ns=0)
    await fill(etcd, [NODE, session, *(key_entry(f"{n}", session="s") for n in range(1000))])
    for name, limit in (("transaction.MAX_BYTES", 10_000), ("batch.ROOM", 10_000 // 3)):
        monkeypatch.setattr(f"agent.store.etcd.{name}", limit, raising=False)
    make, made = Draft.make, []
    monkeypatch.setattr(Draft, "make", lambda *arguments: made.append(make(*arguments)))
    async with opened(etcd.url()) as store:
        await store.write(EndSessions(("s",)))
        assert (store.keys.tree(""), store.sessions.all()) == ([], [])
    assert len(made) < 2000


async def test_a_service_is_removed_however_many_checks_it_has(a, b):
    await a.register(Registration(node=NODE, service=ServiceEntry(node="n", id="w", service="w")))
    for n in range(400):
        check = CheckEntry(node="n", check_id=f"{n:02000}", name="", service_id="w")
        await a.register(Registration(node=NODE, checks=(check,)))
    await a.deregister(Deregistration(node="n", service_id="w"))
    await b.confirm()
    assert not any(contents(b)[1:])


async def test_a_node_with_5000_services_is_removed_in_one_write(a, b):
    for half in "ab":
        services = (ServiceEntry(node="n", id=f"{half}{n}", service="web") for n in range(2500))
        await asyncio.gather(
            *(a.register(Registration(node=NODE, service=one)) for one in services)
        )
    assert await b.deregister(Deregistration(node="n")) == 5002
    await a.confirm()
    assert not any(contents(a))


@pytest.fixture
def no_deadlines(monkeypatch):
    """Move the store's deadlines past the test's timeout. A busy machine can miss the usual ones."""
    for name in (
        "barrier.OUTAGE",
        "client.MIN_TIMEOUT",
        "client.OUTAGE",
        "client.SETUP_TIMEOUT",
        "engine.OUTAGE",
        "follower.STUCK_TIMEOUT",
    ):
        monkeypatch.setattr(f"agent.store.etcd.{name}", 600.0)


async def test_one_write_may_have_4033_changes(no_deadlines, a, b):
    checks = tuple(CheckEntry(node="n", check_id=str(n), name="") for n in range(4032))
    assert await a.register(Registration(node=NODE, checks=checks)) == 2
    await b.confirm()
    assert len(b.catalog.checks()) == 4032


async def test_an_oversized_write_is_rejected_without_affecting_its_batch(a):
    writes = [
        put("a", LARGE),
        Txn(tuple(put(key, LARGE) for key in "xyz")),
        *(put(key, LARGE) for key in "bcd"),
    ]
    outcomes = await asyncio.gather(*map(a.write, writes), return_exceptions=True)
    assert "limit of 1433600 bytes" in str(outcomes[1])
    assert [entry.key for entry in a.keys.tree("")] == list("abcd")


@pytest.mark.parametrize(
    ("count", "name", "value", "is_atomic"),
    [(6, "k", LARGE, True), (600, "k", b"", True), (200, "k" * 4000, b"", False)],
    ids=["large values", "many locks", "beyond one transaction"],
)
async def test_a_session_ends_whatever_it_holds(etcd, a, *, count, name, value, is_atomic):
    await a.register(Registration(node=NODE))
    await a.write(CreateSession(SessionEntry(id="s", node="n", lock_delay_ns=10**9)))
    locks = [KeyOperation("lock", f"{name}{n}", value, session="s") for n in range(count)]
    await asyncio.gather(*map(a.write, locks))
    await a.write(EndSessions(("s",)))
    async with opened(etcd.url()) as fresh:
        keys = fresh.keys.tree("")
        assert [(entry.session, entry.value) for entry in keys] == [("", value)] * count
        assert (len({entry.modify_index for entry in keys}) == 1) == is_atomic
        refusals = await asyncio.gather(*map(fresh.write, locks), return_exceptions=True)
        assert all("lock delay" in str(error) for error in refusals)


async def test_a_full_store_accepts_only_writes_that_do_not_grow_it(a, monkeypatch):
    monkeypatch.setattr("agent.store.sqlite.MAX_BYTES", len(LARGE))
    await a.write(put("a", LARGE))
    with pytest.raises(DiskError, match="full"):
        await a.write(put("b", LARGE))
    await a.write(KeyOperation("delete", "a"))
    await a.write(put("b", LARGE))


async def test_a_full_etcd_names_the_remedy_and_recovers(tmp_path):
    async with (
        etcd_cluster(tmp_path, 1, "--quota-backend-bytes=4000000") as etcd,
        opened(etcd.url()) as store,
    ):
        with pytest.raises(GossipError, match=r"may have applied it.*alarm disarm"):  # noqa: PT012
            for number in range(200):
                await store.write(put("k", b"%d" % number + LARGE))
        await store.confirm()
        with pytest.raises(GossipError, match="space exceeded"):
            await store.engine.probe()
        assert "alarm disarm" in store.disk.problem
        call = etcd.members[0].call
        header = (await call("maintenance/status"))["header"]
        (revision,) = re.findall(r"`etcdctl compact (\d+)`", store.disk.problem)
        await call("kv/compaction", {"revision": revision, "physical": True})
        await call("maintenance/defragment")
        await call(
            "maintenance/alarm",
            {"action": "DEACTIVATE", "alarm": "NOSPACE", "memberID": header["member_id"]},
        )
        await eventually(lambda: not store.disk.problem)
        assert (await store.write(put("k", b"small"))).changes


async def is_compacted(etcd):
    return "compacted" in str(
        await etcd.members[0].call("kv/range", span(b"gossip/") | {"revision": 2})
    )


async def test_the_leader_compacts_old_history(etcd, monkeypatch):
    monkeypatch.setattr("agent.store.etcd.upkeep.COMPACT_INTERVAL", 0.05)
    async with opened(etcd.url()) as store, leading(store):
        await store.write(put("k"))
        await eventually(lambda: is_compacted(etcd))


async def test_a_revision_from_before_a_restore_is_not_compacted(etcd, a, monkeypatch, caplog):
    monkeypatch.setattr(upkeep, "COMPACT_INTERVAL", 0.05)
    await a.write(put("k"))
    before_restore = iter([1000, 1000])

    def revision():
        return next(before_restore, a.engine.follower.revision)

    compacting = asyncio.create_task(upkeep.compact(a.engine.client, revision, lambda: 1))
    try:
        await eventually(lambda: is_compacted(etcd), within=30)
    finally:
        compacting.cancel()
        await asyncio.wait([compacting])
    assert "cannot compact" not in caplog.text


def record_requests(store, monkeypatch):
    """Return a list that gets the path of each request that the compaction sends."""
    ask, paths = store.engine.client.ask, []

    async def counted(member, path, body, seconds):
        if seconds == upkeep.COMPACT_TIMEOUT:
            paths.append(path)
        return await ask(member, path, body, seconds)

    monkeypatch.setattr(store.engine.client, "ask", counted)
    return paths


async def run_rounds(store, count):
    """Let a leader's compaction run for some intervals, without writes in between."""
    rounds = []

    def revision():
        rounds.append(store.engine.follower.revision)
        return rounds[-1]

    compacting = asyncio.create_task(upkeep.compact(store.engine.client, revision, lambda: 1))
    try:
        await eventually(lambda: len(rounds) > count, within=30)
    finally:
        compacting.cancel()
        await asyncio.wait([compacting])


@pytest.mark.parametrize("other", [b"/registry/pods", b"gossip0"])
async def test_history_stays_while_another_program_has_a_key(etcd, a, monkeypatch, caplog, other):
    monkeypatch.setattr(upkeep, "COMPACT_INTERVAL", 0.01)
    call, key = etcd.members[0].call, {"key": encode(other)}
    await call("kv/put", key)
    await call("kv/put", {"key": encode(b"gossip/dc2/k/x")})
    await a.write(put("k"))
    await eventually(lambda: a.engine.follower.revision >= 5)
    requests = record_requests(a, monkeypatch)

    await run_rounds(a, 8)

    assert not await is_compacted(etcd)
    assert caplog.text.count("until it is half full") == 1
    assert len(requests) <= 2, "an idle store is not asked again"
    await call("kv/deleterange", key)
    await run_rounds(a, 3)
    assert await is_compacted(etcd), "another datacenter is no other program"


async def test_a_shared_etcd_is_compacted_once_it_is_half_full(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(upkeep, "COMPACT_INTERVAL", 0.01)
    async with (
        etcd_cluster(tmp_path, 1, "--quota-backend-bytes=4000000") as etcd,
        opened(etcd.url()) as store,
    ):
        await etcd.members[0].call("kv/put", {"key": encode(b"other")})
        for size, is_due in ((1_500_000, False), (2_400_000, True)):
            await fill_to(store, size)
            index = (await store.write(put("k", b"%d" % size))).index
            await eventually(lambda index=index: store.engine.follower.revision > index)
            await run_rounds(store, 3)
            assert await is_compacted(etcd) is is_due
            assert ("its history is discarded" in caplog.text) is is_due


async def test_the_size_just_after_a_compaction_causes_no_further_one(a, monkeypatch):
    async def yes(_client):
        return True

    monkeypatch.setattr(upkeep, "_has_other_keys", yes)
    monkeypatch.setattr(upkeep, "_is_half_full", yes)
    others = upkeep.OtherPrograms(a.engine.client)

    assert [await others.allow_compaction() for _ in range(4)] == [True, False, False, True]


@pytest.mark.parametrize("failing", ["keys", "metrics", "quota"])
async def test_an_error_is_no_permission_to_compact(etcd, a, monkeypatch, caplog, failing):
    monkeypatch.setattr(upkeep, "COMPACT_INTERVAL", 0.01)
    client, ask = a.engine.client, a.engine.client.ask

    async def asked(member, path, body, seconds):
        if failing == "keys" and path == "kv/range" and seconds == upkeep.COMPACT_TIMEOUT:
            raise EtcdError("timed out")
        return await ask(member, path, body, seconds)

    async def metrics(_member, _seconds):
        if failing == "metrics":
            raise EtcdError("timed out")
        return {upkeep.USED: 2.0**40}

    await etcd.members[0].call("kv/put", {"key": encode(b"other")})
    await a.write(put("k"))
    await eventually(lambda: a.engine.follower.revision >= 4)
    monkeypatch.setattr(client, "ask", asked)
    monkeypatch.setattr(client, "metrics", metrics)

    await run_rounds(a, 5)

    assert not await is_compacted(etcd)
    assert caplog.text.count("cannot compact") == 1
