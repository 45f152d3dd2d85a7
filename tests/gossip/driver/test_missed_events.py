"""A member that returns gets the events that it missed; a newcomer gets no old ones."""

import asyncio
from contextlib import asynccontextmanager
lazy from collections.abc import AsyncIterator, Callable
lazy from pathlib import Path

import pytest

from gossip import Cluster, Config, SyncCluster, UserEvent
from gossip.serf.snapshot import Snapshot
from tests.support.agents import eventually
from tests.support.driver import address

pytestmark = pytest.mark.slow


def config(name: str, port: int = 0) -> Config:
    return Config.local(name, bind="127.0.0.1", port=port, leave_propagate_delay=0.01)


@pytest.fixture
async def pool() -> AsyncIterator[Cluster]:
    async with Cluster(config("pool")) as cluster:
        yield cluster


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "snapshot"


@asynccontextmanager
async def run(
    file: Path | None, got: list[str], *, leave: bool = True, port: int = 0
) -> AsyncIterator[Cluster]:
    """One run of a member. Afterwards `got` holds the names of the events that it delivered."""
    async with Cluster(config("member", port), snapshot=file) as member:
        events = member.subscribe(kinds=(UserEvent,))
        yield member
        if member.member("pool") is not None:  # events wait until it knows where their runs start
            await eventually(lambda: member.node.event_log.settled)
        if leave:
            await member.leave()
    got[:] = [event.name async for event in events]


async def fire(pool: Cluster, prefix: str, count: int) -> list[str]:
    names = [f"{prefix}{number}" for number in range(count)]
    for name in names:
        await pool.fire(name)
    return names


@pytest.mark.parametrize("old", [0, 3])
@pytest.mark.parametrize("way", ["joins", "is joined", "rejoins"])
async def test_each_restart_delivers_exactly_the_events_fired_meanwhile(
    pool: Cluster, file: Path, old: int, way: str, ports
) -> None:
    got: list[str] = []
    port = ports.take()
    await fire(pool, "old", old)
    async with run(file, got, leave=way != "rejoins", port=port) as member:
        await member.join([address(pool)])
    assert got == []

    for prefix in "ab":
        missed = await fire(pool, prefix, 10)
        async with Cluster(config("member", port), snapshot=file) as member:
            events = member.subscribe(kinds=(UserEvent,))
            if way == "joins":
                await member.join([address(pool)])
            elif way == "is joined":
                await pool.join([address(member)])
            await eventually(lambda member=member: member.member("pool") is not None)
            # Events wait for this.
            await eventually(lambda member=member: member.node.event_log.settled)
            if way != "rejoins":
                await member.leave()
        assert [event.name async for event in events] == missed


async def test_events_fired_during_a_run_alone_hide_none_of_the_pools(
    pool: Cluster, file: Path
) -> None:
    got: list[str] = []
    async with run(file, got) as member:
        await member.join([address(pool)])
    missed = await fire(pool, "missed", 10)
    async with run(file, got) as member:
        await fire(member, "alone", 3)

    for expected in (missed, []):
        async with run(file, got) as member:
            await member.join([address(pool)])
        assert got == expected


async def test_a_member_that_met_only_itself_is_still_a_newcomer(pool: Cluster, file: Path) -> None:
    got: list[str] = []
    await fire(pool, "old", 5)
    async with run(file, got) as member:
        await member.join([address(member)])
        await member.fire("alone")

    async with run(file, got) as member:
        await member.join([address(member)])
        await member.join([address(pool)])

    assert got == []


async def test_a_join_by_hand_delivers_what_was_missed_in_lamport_order(pool: Cluster) -> None:
    got: list[str] = []
    async with run(None, got) as member, Cluster(config("friend")) as friend:
        await friend.join([address(member)])
        await friend.leave()
        missed = await fire(pool, "missed", 600)
        await member.join([address(pool)])
        await eventually(lambda: len(member.feed.read()) == 600)

    assert got == missed


PEERS = b"alive: member 127.0.0.1:1\nalive: pool 127.0.0.1:2\n"


@pytest.mark.parametrize(
    ("content", "expected"),
    [
        (PEERS + b"event-clock: 3\nleave\nevent-clock: 3\n", ["e3", "e4"]),
        (PEERS + b"leave\nclock: 2\n", []),
        (PEERS + b"event-clock: 3\nleave\n", []),
        (b"#image: 1 member\n" + PEERS + b"event-clock: 3\nleave\n", []),
        (b"alive: member 127.0.0.1:1\nevent-clock: 1\n", []),
    ],
    ids=["left", "no event yet", "Serf left", "Serf left with our file", "alone"],
)
async def test_a_snapshot_of_serf_or_an_earlier_release_repeats_no_event(
    pool: Cluster, file: Path, content: bytes, expected: list[str]
) -> None:
    got: list[str] = []
    await fire(pool, "e", 5)
    await asyncio.to_thread(file.write_bytes, content)

    async with run(file, got) as member:
        await member.join([address(pool)])

    assert got == expected


@pytest.mark.parametrize(
    ("change", "damaged"),
    [
        (lambda data: bytes(len(data)), True),
        (lambda data: data + bytes(40), True),
        (lambda data: data + b"\xfe\x93 garbage", True),
        (lambda data: data + b"what is this\n", True),
        (lambda data: data.replace(b"pool", b"poo1"), True),
        (lambda data: data[: len(data) // 2], True),
        (lambda data: data[: data.rindex(b"event-clock")], True),
        (lambda data: data[:5], True),
        (lambda data: data, False),
        (lambda data: data[:-3], False),
        (lambda data: data + b"#opened\nclock: 9\nevent-cl", False),
        (lambda data: data + b"#opened\nalive: other 127.0.", False),
    ],
)
async def test_a_damaged_snapshot_gives_a_warning_and_a_torn_line_does_not(
    pool: Cluster,
    file: Path,
    change: Callable[[bytes], bytes],
    damaged: bool,
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with run(file, [], leave=False) as member:
        await member.join([address(pool)], ignore_old_events=False)
        await eventually(lambda: "pool" in Snapshot.replay(file.read_bytes()).alive)
        await member.fire("appended")
    await asyncio.to_thread(lambda: file.write_bytes(change(file.read_bytes())))

    async with run(file, [], leave=False):
        pass

    assert ("is damaged: events may repeat" in caplog.text) == damaged


async def test_a_sync_cluster_can_subscribe_before_its_rejoin(
    pool: Cluster, file: Path, ports
) -> None:
    port = ports.take()
    async with run(file, [], leave=False, port=port) as member:
        await member.join([address(pool)])
    await pool.fire("missed")

    def restart() -> str:
        member = SyncCluster(config("member", port), snapshot=file)
        events = member.subscribe(kinds=(UserEvent,))
        with member:
            return events.get(timeout=10).name

    assert await asyncio.to_thread(restart) == "missed"
