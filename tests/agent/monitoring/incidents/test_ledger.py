"""The history file: what a kill, damage, a full disk and a newer release leave of it."""

import asyncio
import errno

import pytest

from agent.monitoring.incidents import ledger as module
from agent.monitoring.incidents.entry import Entry, Gap
from agent.monitoring.incidents.incident import Kind
from agent.monitoring.incidents.ledger import RETENTION, Ledger
from agent.monitoring.incidents.stored import MAX_FILE_BYTES
from agent.monitoring.incidents.wording import describe
from gossip.system.machine import machine_of
from tests import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]


@pytest.fixture
def path(tmp_path):
    return tmp_path / "history.log"


def now():
    return machine_of().wall()


async def opened(path):
    ledger = Ledger(path, machine_of())
    await ledger.load()
    return ledger


async def add(ledger, *names, pause=30):
    """Record one failure per name, and save each. Return their times."""
    times = []
    for name in names:
        times.append(at := now())
        ledger.put(Entry(name, Kind.FAILED, "lan", at, at, {name: at}))
        ledger.save(at)
        await asyncio.sleep(pause)
    return times


def gaps(ledger):
    found = (one for one in ledger.entries.values() if one.kind is Kind.NOT_SEEN)
    return [(one.subject, one.start, one.end) for one in found]


async def test_whatever_is_cut_off_or_damaged_lies_in_a_gap(path, caplog):
    times = dict(zip("abc", await add(await opened(path), *"abc"), strict=True))
    data = path.read_bytes()
    for at in range(0, len(data), 5):
        for damaged in (data[:at], data[:at] + b"\0" + data[at + 1 :]):
            path.write_bytes(damaged)
            caplog.clear()
            ledger = await opened(path)
            spans = [(0, ledger.horizon.entries), *(gap[1:] for gap in gaps(ledger))]
            for name in times.keys() - {one.id for one in ledger.entries.values()}:
                assert any(start <= times[name] <= end for start, end in spans), damaged
            looks_killed = damaged == data[:at] and data[:at].endswith(b"\n")
            assert "damaged" in caplog.text or looks_killed, damaged


async def test_a_kill_leaves_a_gap_from_the_last_write(path):
    (last,) = await add(await opened(path), "a")
    assert gaps(await opened(path)) == [(Gap.KILLED, last, now())]


async def test_a_file_of_a_newer_release_is_kept_aside(path, caplog):
    path.write_bytes(newer := b"gossip-history 3\nsomething else")
    await add(ledger := await opened(path), "a")
    assert (ledger.horizon.why, "version 3" in caplog.text) == (Gap.UNREADABLE, True)
    assert path.with_suffix(".unread").read_bytes() == newer
    assert (await opened(path)).horizon.why is Gap.UNREADABLE


async def test_a_full_disk_is_a_gap_and_a_later_write_loses_nothing(path, monkeypatch, caplog):
    def full(*_, **__):
        raise OSError(errno.ENOSPC, "No space left on device")

    await add(ledger := await opened(path), "a")
    with monkeypatch.context() as patch:
        for name in ("append", "write_private"):
            patch.setattr(module, name, full)
        first, _ = await add(ledger, "b", "c")
    assert (gaps(ledger), caplog.text.count("No space left")) == ([(Gap.UNWRITTEN, first, None)], 1)
    await add(ledger, "d", "e")
    assert {one.id for one in (await opened(path)).entries.values()} > set("abcde")


async def test_the_size_is_fixed_and_events_displace_no_incident(path, caplog):
    ledger = await opened(path)
    await add(ledger, "first")
    for number in range(3000):
        ledger.mark(f"{number:é<100}")
    assert ledger.horizon.marks > ledger.horizon.entries
    assert ledger.entries[1].id == "first"
    for number in range(40):
        await add(ledger, f"{number:x<60000}")
        assert path.stat().st_size <= MAX_FILE_BYTES
    again = await opened(path)
    assert (again.horizon, again.horizon.why) == (ledger.horizon, Gap.FULL)
    assert "the history is full" in caplog.text


async def test_entries_are_kept_for_30_days(path):
    ledger = await opened(path)
    for name, age in (("a", RETENTION + 1), ("b", RETENTION - 1)):
        ledger.put(Entry(name, Kind.FAILED, "lan", 0, now() - age))
    ledger.expire()
    assert [one.id for one in ledger.entries.values()] == ["b"]


async def test_a_file_of_version_1_opens_whole(path, caplog):
    path.write_bytes((ROOT / "tests/data/history-1.log").read_bytes())
    ledger = await opened(path)
    told = [describe(one, "web-1", now()) for one in ledger.entries.values() if not one.is_covered]
    assert [one.text for one in told if one.kind.is_incident] == [
        "web-2: its process ended",
        "web-4 and web-5 were cut off from 3 members",
    ]
    assert [mark.name for mark in ledger.marks.values()] == ["deploy"]

    await ledger.close(now())
    assert path.read_bytes().startswith(b"gossip-history 2\n")
    assert (await opened(path)).entries.keys() >= ledger.entries.keys()
    assert caplog.text == ""


async def test_saves_and_a_stop_during_a_write_lose_nothing(path):
    ledger = await opened(path)
    for name in "abc":
        ledger.put(Entry(name, Kind.FAILED, "lan", now(), now(), {name: now()}))
        ledger.save(now())
    await ledger.close(now())
    again = await opened(path)
    assert {one.id for one in again.entries.values()} > set("abc")
    assert [why for why, _, _ in gaps(again)] == [Gap.STOPPED]
