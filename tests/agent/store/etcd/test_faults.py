"""Lost responses, broken watches, deposed leaders, restores and outages."""

import asyncio
import logging
import re
import shlex
import shutil
from contextlib import AsyncExitStack, aclosing, closing

import pytest

from agent.config.etcd import EtcdSettings
from agent.model.entries import CheckEntry, NodeEntry, Registration, ServiceEntry, SessionEntry
from agent.store import transfer
from agent.store.engine import NoLeaderError, UncertainError
from agent.store.etcd.client import EtcdClient, EtcdError, encode, span
from agent.store.etcd.election import Peer
from agent.store.watch import Topic
from agent.store.writes import ConflictError, CreateSession, KeyOperation
from gossip.errors import ConfigError, GossipError
from tests.support import internals
from tests.support.agents import eventually
from tests.support.etcd import begin_empty, contents, leading, opened, put, swap_disk

pytestmark = pytest.mark.system

NODE = Registration(node=NodeEntry(node="n", address="x"))


def intercept(store, handler):
    """Have `handler(send)` replace the next transaction that compares the head."""
    client = store.engine.client
    ask = client.ask

    async def once(member, path, body, seconds):
        if "VALUE" not in str(body.get("compare")):
            return await ask(member, path, body, seconds)
        client.ask = ask
        return await handler(lambda: ask(member, path, body, 30))

    client.ask = once


async def test_a_write_whose_response_was_lost_is_applied_once(a, b):
    async def lose(send):
        await send()
        await b.write(KeyOperation("delete", "k"))
        raise EtcdError("lost", uncertain=True)

    intercept(a, lose)
    assert (await a.write(KeyOperation("cas", "k", index=0))).index == 2
    await a.confirm()
    assert (a.keys.get("k"), a.stats()["etcd_recovered_writes"]) == (None, 1)


async def test_a_transaction_that_arrives_late_changes_nothing(a):
    delayed = []

    async def hold(send):
        delayed.append(send)
        raise EtcdError("lost", uncertain=True)

    intercept(a, hold)
    await a.write(put("k", b"old"))
    await a.write(put("k", b"new"))
    assert "succeeded" not in await delayed[0]()


async def test_a_write_is_checked_again_after_another_server_was_first(a, b):
    async def overtake(send):
        await b.write(put("k"))
        return await send()

    intercept(a, overtake)
    with pytest.raises(ConflictError):
        await a.write(KeyOperation("cas", "k", index=0))


async def test_a_busy_server_does_not_starve_another(a, b):
    async def write_twenty():
        for number in range(20):
            await b.write(put("b", b"%d" % number))

    task = asyncio.create_task(write_twenty())
    while not task.done():
        await a.write(put("a", b"%d" % a.index))
    await task
    assert b.keys.get("b").value == b"19"


async def test_a_leader_replaced_between_checking_and_sending_changes_nothing(etcd, a, b):
    async def pause(send):
        await etcd.members[0].call(
            "lease/revoke", {"ID": internals.election_lease(a.engine.election)}
        )
        async with leading(b, "b"):
            return await send()

    async with leading(a):
        intercept(a, pause)
    decision, plain = await asyncio.gather(
        a.write(NODE, as_leader=True), a.write(put("k")), return_exceptions=True
    )
    assert (str(decision), plain.index, a.catalog.nodes()) == ("this server no longer leads", 2, [])


async def test_a_renewal_at_a_follower_restarts_the_timer_of_the_leader(a, b):
    async with leading(a):
        a.timers.switch(active=True)
        await a.write(NODE)
        for name, ttl in (("renewed", "1s"), ("idle", "1.5s")):
            await a.write(CreateSession(SessionEntry(id=name, node="n", ttl=ttl)))

        async def outlives():
            assert await b.renew("renewed")
            return b.sessions.get("idle") is None

        await eventually(outlives)
        assert await b.renew("idle") is None
        await eventually(lambda: not b.sessions.all())


@pytest.mark.parametrize(
    ("fault", "reloads"),
    [("silent", 0), ("repeated", 0), ("broken", 0), ("lost", 1), ("compacted", 1), ("stuck", 1)],
)
async def test_a_faulty_watch_misses_nothing_and_wakes_only_what_changed(
    etcd, a, monkeypatch, fault, reloads
):
    watch, faults, written = EtcdClient.watch, [fault], asyncio.Event()

    async def faulty(client, member, revision, **options):
        kind = faults.pop() if faults and client is not a.engine.client else ""
        await written.wait()
        if kind == "stuck":  # as when a proxy cuts every large response
            faults.append(kind)
            raise EtcdError("cut")
        async with aclosing(watch(client, member, revision, **options)) as stream:
            async for events in stream:
                if kind == "broken":
                    raise EtcdError("cut")
                yield {"silent": [], "lost": events[1:]}.get(kind, events)
                if kind == "repeated":
                    yield events

    for key in ("same", "gone"):
        await a.write(put(key))
    monkeypatch.setattr(EtcdClient, "watch", faulty)
    async with opened(etcd.url()) as b:
        same, gone = (
            asyncio.create_task(b.index_of(Topic("prefix", key), exceeding=3, wait=60))
            for key in ("same", "gone")
        )
        for write in (put("new"), KeyOperation("delete", "gone"), NODE):
            await a.write(write)
        if fault == "compacted":
            await etcd.members[0].call(
                "kv/compaction", {"revision": b.engine.follower.revision + 3}
            )
        written.set()
        await b.confirm()
        assert (contents(b), b.stats()["etcd_reloads"]) == (contents(a), reloads)
        assert await gone > 3
        assert same.cancel()


@pytest.mark.parametrize("cut_after", [400, 1_000_000, 2_900_000])
async def test_a_watch_cut_inside_a_line_resumes(etcd, a, monkeypatch, cut_after):
    # The watch is held back until the writes are done, however long they take.
    monkeypatch.setattr("agent.store.etcd.client.SETUP_TIMEOUT", 60)
    monkeypatch.setattr("agent.store.etcd.follower.STUCK_TIMEOUT", 60)
    cuts, written = [cut_after], asyncio.Event()

    async def pump(reader, writer, budget):
        with closing(writer):
            while budget > 0 and (data := await reader.read(min(budget, 65536))):
                budget -= len(data)
                writer.write(data)

    async def relay(reader, writer):
        line = await reader.readline()
        budget = cuts.pop() if b"watch" in line and await written.wait() and cuts else 2**40
        answers, requests = await asyncio.open_connection(*etcd.members[0].address.split(":"))
        requests.write(line)
        await asyncio.gather(
            pump(reader, requests, 2**40), pump(answers, writer, budget), return_exceptions=True
        )

    relays = []
    async with (
        await asyncio.start_server(
            lambda *pair: relays.append(asyncio.create_task(relay(*pair))), "127.0.0.1"
        ) as proxy,
        opened(f"etcd://127.0.0.1:{proxy.sockets[0].getsockname()[1]}") as b,
    ):
        await asyncio.gather(*(a.write(put(key, bytes(450_000))) for key in "abcdéf"))
        written.set()
        await b.confirm()
        assert (contents(b), b.stats()["etcd_reloads"], cuts) == (contents(a), 0, [])
    await asyncio.gather(*relays)


async def test_a_watch_that_is_slow_to_report_deletions_resumes_without_them(etcd, a, monkeypatch):
    watch = EtcdClient.watch

    async def slow(client, member, revision, **options):
        async with aclosing(watch(client, member, revision, **options)) as stream:
            async for events in stream:
                if sum(event.get("type") == "DELETE" for event in events) > 1:
                    await asyncio.Event().wait()
                yield events

    for key in ("jobs/1", "jobs/2", "other"):
        await a.write(put(key))
    monkeypatch.setattr(EtcdClient, "watch", slow)
    async with opened(etcd.url()) as b:
        await a.write(KeyOperation("delete-tree", "jobs/"))
        await b.confirm()
        assert (contents(b), b.stats()["etcd_reloads"]) == (contents(a), 0)
        await etcd.members[0].call("kv/deleterange", {"key": encode(b"gossip/dc1/k/other")})
        await eventually(lambda: b.keys.get("other") is None)  # deletions are watched again


async def test_an_index_from_a_restarted_server_does_not_fall_at_another(etcd, a):
    await a.write(NODE)
    await a.write(put("k"))
    async with opened(etcd.url()) as restarted:
        index = await restarted.index_of(Topic("nodes"))
    assert await a.index_of(Topic("nodes"), exceeding=index, wait=0.01) == index == 3


@pytest.mark.parametrize("is_running", [True, False])
async def test_indexes_skip_ahead_after_a_restore(etcd, a, is_running):
    (member,) = etcd.members
    await a.write(put("k", b"saved"))
    shutil.copytree(member.folder / "data", member.folder / "backup")
    lost = (await a.write(put("k", b"lost"))).index
    if not is_running:
        await a.close()
    await member.process.kill()
    shutil.rmtree(member.folder / "data")
    (member.folder / "backup").rename(member.folder / "data")
    await member.process.start()
    await etcd.leader()
    await transfer.mark_restored(EtcdSettings(etcd.url()))
    if is_running:
        await eventually(lambda: a.keys.get("k").value == b"saved")
    async with opened(etcd.url()) as b:
        entry = b.keys.get("k")
        assert (entry.value, entry.modify_index > lost) == (b"saved", True)
        await b.write(KeyOperation("cas", "k", index=entry.modify_index))


async def test_a_leader_is_replaced_after_a_restore_that_undid_only_other_programs(etcd, a, b):
    (member,) = etcd.members
    async with AsyncExitStack() as first:
        await first.enter_async_context(leading(a))
        standing = asyncio.create_task(
            b.engine.election.run(lambda: Peer("b", "", ""), lambda: True)
        )
        try:
            await eventually(lambda: len(b.engine.election.peers) == 2)
            shutil.copytree(member.folder / "data", member.folder / "backup")
            for _ in range(30):
                written = await member.call("kv/put", {"key": encode(b"other")})
            await eventually(
                lambda: b.engine.follower.last_revision >= int(written["header"]["revision"])
            )
            await swap_disk(etcd, keep_as="newer", use="backup")
            await first.aclose()
            await eventually(lambda: not a.engine.barrier.is_down)
            await a.engine.election.withdraw()
            await eventually(lambda: b.engine.term, within=15)
        finally:
            standing.cancel()
            await asyncio.wait([standing])


async def test_a_snapshot_that_is_restored_twice_repeats_no_index(etcd):
    folder, indexes = etcd.members[0].folder, []
    async with opened(etcd.url()) as store:
        await store.write(put("k"))
    for name in ("first", "second"):
        shutil.copytree(folder / "data", folder / name)
    for name in ("first", "second"):
        await swap_disk(etcd, keep_as=f"before-{name}", use=name)
        indexes.append((await transfer.mark_restored(EtcdSettings(etcd.url()))).next_index)
    assert indexes[1] > indexes[0] + 1000


async def test_a_wiped_etcd_is_reported_and_indexes_do_not_fall(etcd, a, caplog):
    before = (await a.write(put("k"))).index
    await etcd.members[0].call("kv/deleterange", span(b"gossip/"))
    await eventually(lambda: a.engine.barrier.is_down, within=30)
    await begin_empty(etcd.url())
    await eventually(lambda: not a.engine.barrier.is_down, within=30)
    assert (await a.write(put("other"))).index > before
    assert a.keys.get("k") is None
    assert "etcd has lost writes" in caplog.text


@pytest.mark.parametrize("first", ["read", "write"])
async def test_a_request_can_cause_a_reload_while_the_watch_closes(
    etcd, monkeypatch, caplog, first
):
    watch, is_closing = EtcdClient.watch, asyncio.Event()

    async def slow_to_close(client, member, revision, **options):
        async with aclosing(watch(client, member, revision, **options)) as stream:
            try:
                async for events in stream:
                    yield events
            except GeneratorExit:
                is_closing.set()
                await eventually(lambda: "etcd is behind this server" in caplog.text, within=30)
                raise

    monkeypatch.setattr(EtcdClient, "watch", slow_to_close)
    # An idle barrier could notice the deletion before the watch does.
    monkeypatch.setattr("agent.store.etcd.barrier.HEARTBEAT", 600)
    async with opened(etcd.url()) as store:
        before = (await store.write(put("k"))).index
        await store.confirm()
        await etcd.members[0].call("kv/deleterange", span(b"gossip/dc1/last"))
        await is_closing.wait()
        if first == "read":
            await store.confirm()
        assert (await store.write(put("other"))).index > before
        assert (store.keys.get("k").key, store.stats()["etcd_reloads"]) == ("k", 1)


@pytest.mark.parametrize("record", ["n", "s/web"])
async def test_a_missing_record_fails_a_backup_and_its_remedy_keeps_the_rest(
    etcd, a, tmp_path, caplog, record
):
    for node in ("Web 1", "Web 10"):
        service = ServiceEntry(node=node, id="web", service="web")
        check = CheckEntry(node=node, check_id="up", name="", service_id="web")
        await a.register(
            Registration(node=NodeEntry(node=node, address="x"), service=service, checks=(check,))
        )
    await a.write(put("k", b"kept"))
    member, settings, backup = etcd.members[0], EtcdSettings(etcd.url()), tmp_path / "backup.db"
    await member.call("kv/deleterange", {"key": encode(f"gossip/dc1/c/web 1/{record}".encode())})

    with pytest.raises(GossipError, match="Web 1") as refusal:
        await transfer.copy(settings, backup, lambda *_: None)
    assert not backup.exists()
    [command] = re.findall("`(etcdctl del --prefix .*?)`", str(refusal.value))
    await eventually(lambda: command in caplog.text, within=30)

    await member.call("kv/deleterange", span(shlex.split(command)[-1].encode()))
    await eventually(lambda: len(a.catalog.nodes()) == 1, within=30)
    assert [one.node for one in a.catalog.checks()] == ["Web 10"]
    assert a.keys.get("k").value == b"kept"
    await transfer.copy(settings, backup, lambda *_: None)
    assert len(transfer.read_file(backup).entries) == 4


async def test_an_outage_leaves_stale_reads_and_one_log_line_each_way(etcd, a, caplog):
    caplog.set_level(logging.INFO)
    await a.write(put("k"))
    etcd.members[0].process.pause()
    with pytest.raises(UncertainError):
        await a.write(put("perhaps"))
    for refused in (a.confirm(), a.write(put("never"))):
        with pytest.raises(NoLeaderError):
            await refused
    await a.confirm("stale")
    assert a.engine.contact()[1] >= 7
    topic = Topic("key", "k")
    assert await a.index_of(topic, exceeding=a.index, stale=True) == a.index
    with pytest.raises(NoLeaderError):  # this client has seen a later state at another server
        await a.index_of(topic, exceeding=a.index + 1, stale=True)
    etcd.members[0].process.resume()
    await eventually(lambda: "available again" in caplog.text)
    await a.write(put("after"))
    assert (a.keys.get("never"), caplog.text.count("etcd is unavailable")) == (None, 1)


async def test_a_store_starts_without_etcd_and_loads_later(etcd):
    await etcd.members[0].process.kill()
    async with opened(etcd.url(), reachable=False) as store:
        with pytest.raises(NoLeaderError):
            await store.confirm("stale")
        await etcd.members[0].process.start()
        await eventually(lambda: not store.engine.barrier.is_down, within=30)
        assert (await store.write(put("k"))).index == 2


async def test_a_store_recovers_when_the_first_answer_is_late(etcd, caplog):
    async def resume():
        await eventually(lambda: "timed out" in caplog.text)
        etcd.members[0].process.resume()

    etcd.members[0].process.pause()
    resuming = asyncio.create_task(resume())
    async with opened(etcd.url()) as store:
        assert (await store.write(put("k"))).index == 2
    await resuming


async def test_a_newer_format_stops_the_start(etcd):
    await etcd.members[0].call(
        "kv/put", {"key": encode(b"gossip/dc1/last"), "value": encode(b'{"format":2}')}
    )
    with pytest.raises(ConfigError, match="format 2"):
        async with opened(etcd.url()):
            pass


async def test_every_server_names_an_emptied_store_and_its_open_bootstrap(etcd, a, b, caplog):
    await a.ensure_master_token("master")
    await b.write(put("k"))
    await etcd.members[0].call("kv/deleterange", span(b"gossip/"))
    await eventually(lambda: a.engine.barrier.is_down and b.engine.barrier.is_down, within=30)
    caplog.clear()
    await begin_empty(etcd.url())
    await eventually(lambda: not (a.engine.barrier.is_down or b.engine.barrier.is_down), within=30)
    await a.write(put("first"))
    await b.write(put("second"))
    assert caplog.text.count("the store was emptied") == 2
    assert caplog.text.count("the ACL bootstrap is open") == 2
    assert "restoring a backup" not in caplog.text


async def test_a_store_that_loses_only_some_records_is_not_called_emptied(etcd, a, caplog):
    await a.ensure_master_token("master")
    await a.write(put("k"))
    for name in (b"bootstrap", b"last"):
        await etcd.members[0].call("kv/deleterange", span(b"gossip/dc1/" + name))
    await a.write(put("other"))
    assert "the ACL bootstrap is open" in caplog.text
    assert "the store was emptied" not in caplog.text
