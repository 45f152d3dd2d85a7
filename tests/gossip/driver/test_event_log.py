"""The event log of a `Cluster`: cursors across restarts, catching up, and disks that fail."""

import asyncio
import errno
import logging
import os
import shutil
import stat
import threading
from types import SimpleNamespace

import pytest

from gossip import (
    Cluster,
    Config,
    ConfigError,
    CursorError,
    EventsMissed,
    Gap,
    MemberJoined,
    SyncCluster,
    UserEvent,
)
from gossip.delivery.event_feed import EventFeed
from gossip.driver import event_log_file
from gossip.serf.event_log import stored
from gossip.system import locked_file
from gossip.system.machine import Machine
from tests import ROOT
from tests.support.agents import eventually
from tests.support.driver import address

pytestmark = pytest.mark.slow

SAMPLE = ROOT / "tests/data/events-1.log"


def config(name, **settings):
    return Config.local(name, bind="127.0.0.1", port=0, leave_propagate_delay=0.01, **settings)


@pytest.fixture
def file(tmp_path):
    return tmp_path / "events" / "log"


async def fire(cluster, numbers, payload=b""):
    """Fire without the pool's rate limit, which applies only to a member that has company."""
    await asyncio.gather(*(cluster.fire(str(number), payload) for number in numbers))


def shown(entries):
    return [int(entry.name) if isinstance(entry, UserEvent) else entry for entry in entries]


async def take(subscription, count):
    async with asyncio.timeout(20):
        return [await anext(subscription) for _ in range(count)]


async def test_a_reader_resumes_at_its_cursor_after_restarts(file):
    async with Cluster(config("pool")) as pool:
        await fire(pool, [-1])
        async with Cluster(config("member"), event_log=file) as member:
            await member.join([address(pool)])
            events = member.subscribe(after="now")
            await fire(pool, range(5))
            first = await take(events, 5)
            await member.leave()
        await eventually(lambda: pool.member("member").status.name == "LEFT")
        await fire(pool, range(5, 700))

        member = Cluster(config("member"), event_log=file)
        events = member.subscribe(after=first[2].cursor)
        async with member:
            await member.join([address(pool)])
            rest = await take(events, 697)

    assert shown(first) == list(range(5))
    assert shown(rest) == list(range(3, 700))
    assert [(e.cursor, e.stamp) for e in rest[:2]] == [(e.cursor, e.stamp) for e in first[3:]]
    assert (rest[-1].origin, rest[-1].seq) == ("pool", 701)
    assert [event async for event in events] == []
    assert stat.S_IMODE(file.stat().st_mode) == 0o600


async def test_what_has_expired_everywhere_is_told(file, caplog):
    async with Cluster(config("pool", event_retention=0, event_buffer=4)) as pool:
        async with Cluster(config("member"), event_log=file) as member:
            await member.join([address(pool)])
            await member.leave()
        await eventually(lambda: pool.member("member").status.name == "LEFT")
        await pool.force_leave("member", prune=True)
        await fire(pool, range(1, 11))
        await eventually(lambda: not pool.member("member"))

        async with Cluster(config("other name"), event_log=file) as member:
            plain = member.subscribe(kinds=(UserEvent,))
            named = member.subscribe(kinds=(UserEvent, EventsMissed))
            pool.node.membership.dissemination.events.prune(0, 0.0)  # gossip has ended
            await member.join([address(pool)])
            notice, *events = await take(named, 5)

    assert (notice.origin, notice.first, notice.last, notice.count) == ("pool", 1, 6, 6)
    assert shown(events) == shown([e async for e in plain]) == [7, 8, 9, 10]
    assert member.feed.read() == [notice, *events]
    assert member.stats()["events_missed"] == "6"
    assert "events missed origin=pool count=6" in caplog.messages


@pytest.mark.virtual_time
async def test_a_catch_up_waits_for_a_reader_but_not_for_a_forgotten_subscription():
    async with Cluster(config("pool")) as pool, Cluster(config("member")) as member:
        async with Cluster(config("friend")) as friend:
            await friend.join([address(member)])
            await friend.leave()
        await fire(pool, range(5000))
        member.subscribe()
        events = member.subscribe(kinds=(UserEvent, MemberJoined))
        await member.join([address(pool)])
        joined, *got = await take(events, 5001)

    assert joined.member.name == "pool"
    assert shown(got) == list(range(5000))


async def test_a_slow_reader_is_told_how_many_entries_expired():
    async with Cluster(config("member", event_log_size=4 * 257)) as member:
        events = member.subscribe(after="now")
        await fire(member, range(10))
        gap, *rest = await take(events, 5)

        assert [gap, *shown(rest)] == [Gap(6), 6, 7, 8, 9]
        assert member.feed.read(gap.cursor) == rest


async def test_hidden_events_reach_other_members_but_no_reader():
    member = Cluster(config("member"))
    member.feed.hides = lambda event: "odd" * (int(event.name) % 2)
    async with member, Cluster(config("other")) as other:
        await fire(member, range(3))
        await other.join([address(member)], ignore_old_events=False)
        await eventually(lambda: len(other.feed.read()) == 3)

        assert shown(member.feed.read()) == [0, 2]


async def test_an_event_whose_filter_fails_is_hidden_and_reported_as_missed(tmp_path):
    def member():
        cluster = Cluster(config("member"), event_log=tmp_path / "log")
        cluster.feed.hides = lambda event: "" * (1 // int(event.name))  # 0 raises
        return cluster

    async with member() as first, Cluster(config("other")) as other:
        await fire(first, [1, 0, 2])
        await other.join([address(first)], ignore_old_events=False)
        await eventually(lambda: len(other.feed.read()) == 3)
        one, notice, two = entries = first.feed.read()
    async with member() as second:
        assert second.feed.read() == entries

    assert shown([one, two]) == [1, 2]
    assert notice == EventsMissed("member", one.run, 2, 2)


async def test_a_hidden_event_is_reported_with_its_reason_after_the_input_of_the_node():
    reported = []
    feed = EventFeed(
        hides=lambda event: "odd" * (int(event.name) % 2),
        on_hidden=lambda event, reason: reported.append((event.name, reason)),
    )
    async with Cluster(config("member"), feed=feed) as member:
        member.node.user_event("1", b"", member.node.local_time)
        assert reported == []
        await fire(member, [2, 3])

        assert (shown(feed.read()), reported) == ([2], [("1", "odd"), ("3", "odd")])


@pytest.mark.parametrize("cursor", ["7", "0123456789abcdef-", "0123456789abcdef-1\n", "é-1"])
async def test_a_malformed_cursor_is_refused(cursor):
    with pytest.raises(CursorError, match="not a cursor"):
        Cluster(config("member")).subscribe(after=cursor)


async def test_a_cursor_from_before_a_restore_or_of_another_member_gives_a_gap(file, tmp_path):
    async with Cluster(config("member"), event_log=file) as member:
        await fire(member, [0])
        shutil.copy(file, tmp_path / "backup")
        await fire(member, [1])
        kept, lost = (entry.cursor for entry in member.feed.read())
    shutil.copy(tmp_path / "backup", file)

    async with Cluster(config("member"), event_log=file) as member, Cluster(config("b")) as other:
        await fire(member, [2, 3])

        assert shown(member.feed.read(kept)) == [2, 3]
        assert shown(member.feed.read(lost)) == [Gap(0), 0, 2, 3]
        assert shown(member.feed.read(other.feed.end)) == [Gap(0), 0, 2, 3]


@pytest.mark.parametrize("share", [0.0, 0.01, 0.3, 0.99])
@pytest.mark.parametrize("damage", ["cut", "flipped"])
async def test_a_damaged_file_gives_a_warning_and_a_gap(file, caplog, damage, share):
    async with Cluster(config("member"), event_log=file) as member:
        start = member.feed.end
        for number in range(20):
            await member.fire(str(number))
        end = member.feed.end
    data = file.read_bytes()
    at = int(share * len(data))
    rest = bytes([data[at] ^ 1]) + data[at + 1 :] if damage == "flipped" else b""
    file.write_bytes(data[:at] + rest)

    for _ in range(2):
        async with Cluster(config("member"), event_log=file) as member:
            got = shown(member.feed.read(start))
            assert got == [*range(len(got) - 1), Gap(0)]
            assert member.feed.read(end)[0] == Gap(0)

    assert sum("is damaged" in message for message in caplog.messages) == 1


@pytest.mark.promise("Payloads of user events are stored unencrypted")
async def test_a_retention_of_0_keeps_payloads_off_the_disk_and_removes_older_ones(file):
    async with Cluster(config("member"), event_log=file) as member:
        await fire(member, [0], b"secret")
        assert b"secret" in file.read_bytes()
    async with Cluster(config("member", event_retention=0), event_log=file) as member:
        start = member.feed.end
        await fire(member, [1, 2], b"secret")
        assert b"secret" not in file.read_bytes()
        assert shown(member.feed.read()) == [0, 1, 2]
    async with Cluster(config("member"), event_log=file) as member:
        assert member.feed.read(start) == [Gap(2)]


async def test_the_file_stays_within_its_bound(file):
    async with Cluster(config("member", event_log_size=65536), event_log=file) as member:
        for _ in range(40):
            await fire(member, range(50), bytes(400))
            assert file.stat().st_size < 2 * 65536 + stored.SLACK + 50 * 512
        kept = member.feed.read()
    async with Cluster(config("member", event_log_size=65536), event_log=file) as member:
        assert [entry.cursor for entry in member.feed.read()] == [entry.cursor for entry in kept]


@pytest.mark.parametrize(("together", "writes"), [(1, 2), (2, 1)])
async def test_events_gather_for_one_write_only_after_a_shared_one(
    file, monkeypatch, together, writes
):
    async def fire_after(turns):
        for _ in range(turns):
            await asyncio.sleep(0)
        await member.fire(str(turns))

    monkeypatch.setattr(event_log_file, "MAX_GATHERING", 60)
    async with Cluster(config("member"), event_log=file) as member:
        await member.fire("first")
        await fire(member, range(together))
        before = int(member.stats()["event_log_writes"])
        await asyncio.gather(fire_after(0), fire_after(3))

        assert int(member.stats()["event_log_writes"]) - before == writes


@pytest.fixture
def disk(monkeypatch):
    """Lets the writes of the log fail or hang."""
    state = SimpleNamespace(full=False, may_write=threading.Event())
    state.may_write.set()

    def write(file, data):
        state.may_write.wait(20)
        if state.full:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return os.write(file, data)

    monkeypatch.setattr(locked_file, "os", SimpleNamespace(**vars(os) | {"write": write}))
    yield state
    state.may_write.set()


@pytest.mark.parametrize("from_the_start", [False, True])
@pytest.mark.virtual_time
async def test_events_go_on_while_the_disk_is_full(file, disk, caplog, from_the_start):
    caplog.set_level(logging.INFO)
    disk.full = from_the_start
    async with Cluster(config("member"), event_log=file) as member:
        events = member.subscribe(kinds=(UserEvent,))
        disk.full = True
        await fire(member, [0])
        await fire(member, [1])
        assert shown(await take(events, 2)) == [0, 1]
        disk.full = False
        await eventually(lambda: "event log writes have recovered" in caplog.messages)
    async with Cluster(config("member"), event_log=file) as member:
        assert shown(member.feed.read()) == [0, 1]
    assert sum("No space left" in message for message in caplog.messages) == 1


async def test_an_event_waits_for_its_write_but_not_for_a_hung_disk(file, disk, caplog):
    async with Cluster(config("member"), event_log=file) as member:
        events = member.subscribe(after="now")
        disk.may_write.clear()
        began = asyncio.get_running_loop().time()
        firing = asyncio.create_task(fire(member, [0]))
        assert shown(await take(events, 1)) == [0]
        assert asyncio.get_running_loop().time() - began > 0.2
        await firing
        await fire(member, [1])
        await eventually(lambda: any("disk is slow" in message for message in caplog.messages))
        disk.may_write.set()


@pytest.mark.virtual_time
@pytest.mark.parametrize("from_the_start", [False, True])
async def test_the_log_fails_as_long_as_the_disk_is_full_without_further_events(
    file, disk, from_the_start
):
    disk.full = from_the_start
    async with Cluster(config("member"), event_log=file) as member:
        if not from_the_start:
            await fire(member, [0])
            assert not member.internals.is_log_failing()
            disk.full = True
            await fire(member, [1])
        for _ in range(10):
            await asyncio.sleep(60)
            assert member.internals.is_log_failing()

        disk.full = False
        await asyncio.sleep(event_log_file.LAST_RETRY + 2)
        assert not member.internals.is_log_failing()


async def test_the_log_fails_while_a_write_hangs(file, disk, monkeypatch):
    async with Cluster(config("member"), event_log=file) as member:
        disk.may_write.clear()
        await fire(member, [0])
        assert not member.internals.is_log_failing()

        monkeypatch.setattr(event_log_file, "HUNG", event_log_file.MAX_DELAY)
        await eventually(member.internals.is_log_failing)
        disk.may_write.set()
        await eventually(lambda: not member.internals.is_log_failing())


@pytest.mark.virtual_time
async def test_a_deleted_log_fails_until_it_is_rewritten(file, disk, caplog):
    async with Cluster(config("member"), event_log=file) as member:
        await fire(member, [0])
        file.unlink()
        await fire(member, [1])
        await fire(member, [2])
        assert member.internals.is_log_failing()

        disk.full = True  # an error is followed by a rewrite
        await fire(member, [3])
        disk.full = False
        await eventually(lambda: not member.internals.is_log_failing())
        assert file.exists()
    assert sum("was deleted" in message for message in caplog.messages) == 1


async def test_a_log_without_a_file_does_not_fail():
    async with Cluster(config("member")) as member:
        assert not member.internals.is_log_failing()


async def test_a_receipt_waits_until_readers_can_see_the_event(file, disk, monkeypatch):
    monkeypatch.setattr(event_log_file, "MAX_DELAY", 60)
    async with Cluster(config("pool")) as pool, Cluster(config("member"), event_log=file) as member:
        await member.join([address(pool)])
        await eventually(lambda: len(pool.members()) == 2)
        disk.may_write.clear()
        delivery = asyncio.create_task(pool.deliver("0", timeout=60))
        await eventually(lambda: member.feed.size)
        asked = pool.node.stats["receipt_questions"]
        await eventually(
            lambda: delivery.done() or pool.node.stats["receipt_questions"] > asked + 2
        )

        assert (delivery.done(), member.feed.read()) == (False, [])
        disk.may_write.set()
        assert (await delivery).complete
        assert shown(member.feed.read()) == [0]


async def test_an_unusable_or_newer_file_is_left_alone(file, caplog, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(stored, "VERSION", 2)
        async with Cluster(config("member"), event_log=file):
            with pytest.raises(ConfigError, match="another node uses it"):
                await Cluster(config("second"), event_log=file).start()
    newer = file.read_bytes()

    for path in (file, file.parent):
        async with Cluster(config("member"), event_log=path) as member:
            await fire(member, [0])
            assert shown(member.feed.read()) == [0]
            assert member.internals.is_log_failing()

    assert file.read_bytes() == newer
    assert sum("events stay in memory" in message for message in caplog.messages) == 2


async def test_a_file_of_format_1_opens(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(Machine, "wall", lambda _self: 1_800_000_100.0)
    shutil.copy(SAMPLE, tmp_path / "log")
    (tmp_path / "log").chmod(0o600)
    async with Cluster(config("member"), event_log=tmp_path / "log") as member:
        plain, stamped, notice, last = member.feed.read()

        assert member.feed.read(stamped.cursor) == [notice, last]
        assert member.node.event_log.heads.head(b"some run") == 6
    assert (plain, plain.origin) == (UserEvent(1, "plain", b"", coalesce=False), None)
    assert stamped == UserEvent(2, "deploy", b"v1", coalesce=True)
    assert stamped.stamp == (b"some run", 1, 1_800_000_000.5, "web-1")
    assert notice == EventsMissed("web-1", b"some run", 3, 5)
    assert (last.seq, caplog.messages) == (6, [])


def test_a_synchronous_reader_resumes_too(file):
    with SyncCluster(config("member"), event_log=file) as member:
        member.fire("0")
        member.fire("1")
        cursor = member.subscribe(after="").get(5).cursor
    with SyncCluster(config("member"), event_log=file) as member:
        events = member.subscribe(after=cursor)
        member.fire("2")
    assert shown(events) == [1, 2]


async def test_a_relative_path_is_not_taken_for_deleted_after_a_change_of_directory(
    tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    async with Cluster(config("member"), event_log="events") as member:
        await fire(member, [0])
        monkeypatch.chdir(tmp_path.parent)
        await fire(member, [1])
    assert not member.internals.is_log_failing()
