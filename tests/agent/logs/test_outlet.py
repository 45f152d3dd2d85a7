"""The queue and the thread in front of a log destination."""

import errno
import os
import select
import threading
import time

import pytest

from agent.logs import outlet as module
from agent.logs.outlet import DROPPED, MAX_BYTES, MAX_LINES, LineWriter, Outlet


@pytest.fixture(autouse=True)
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "STALL_TIMEOUT", 30)
    monkeypatch.setattr(module, "DRAIN_TIMEOUT", 30)


class Destination:
    """Blocks each write until `flowing` is set."""

    def __init__(self) -> None:
        self.batches: list[tuple[str, ...]] = []
        self.entered, self.flowing = threading.Event(), threading.Event()

    def write(self, *lines: str) -> int:
        self.entered.set()
        self.flowing.wait()
        self.batches.append(lines)
        return len(lines)

    @property
    def lines(self) -> list[str]:
        return [line for batch in self.batches for line in batch]


def stalled() -> tuple[Outlet, Destination]:
    destination = Destination()
    outlet = Outlet("test", destination.write)
    outlet.write("first")
    assert destination.entered.wait(30)
    return outlet, destination


@pytest.mark.parametrize(
    ("padding", "kept"), [("", MAX_LINES), ("é" * (MAX_BYTES // 8), 4)], ids=["lines", "bytes"]
)
def test_lines_beyond_a_bound_are_replaced_by_their_count(padding: str, kept: int) -> None:
    outlet, destination = stalled()
    lines = [f"{number}{padding}" for number in range(kept + 7)]
    for line in lines:
        outlet.write(line)
    assert outlet.dropped == 7

    destination.flowing.set()
    assert outlet.drain(time.monotonic()) == 0
    assert destination.lines == ["first", *lines[:kept], DROPPED.format("test", 7)]
    outlet.write("last")
    outlet.drain(time.monotonic())
    assert destination.lines[kept + 2 :] == ["last"]


def test_a_write_is_small_enough_for_a_shared_pipe_to_keep_it_whole() -> None:
    outlet, destination = stalled()
    for _ in range(1000):
        outlet.write("x" * 99)
    destination.flowing.set()
    outlet.drain(time.monotonic())
    assert max(map(len, destination.batches)) == select.PIPE_BUF // 100


def test_lines_that_a_full_disk_rejects_are_counted(monkeypatch: pytest.MonkeyPatch) -> None:
    disk, space, descriptor, really = bytearray(), 6, -7, os.write

    def write(file: int, data: bytes) -> int:
        if file != descriptor:
            return really(file, data)
        if not (part := data[: space - len(disk)]):
            raise OSError(errno.ENOSPC, "full")
        disk.extend(part)
        return len(part)

    monkeypatch.setattr(os, "write", write)
    outlet = Outlet("file", LineWriter(descriptor).write)
    for line in ("one", "two", "three"):
        outlet.write(line)
    outlet.drain(time.monotonic())
    space = 1000
    outlet.write("four")
    outlet.drain(time.monotonic())

    assert disk.decode().splitlines() == ["one", "tw", DROPPED.format("file", 2), "four"]
    assert outlet.dropped == 2


def test_a_pipe_that_another_process_made_nonblocking_loses_nothing() -> None:
    read, write = os.pipe()
    os.set_blocking(write, False)
    with os.fdopen(read) as reader, os.fdopen(write, "w"):
        outlet = Outlet("test", LineWriter(write).write)
        outlet.write("x" * 1_000_000)
        assert reader.readline() == "x" * 1_000_000 + "\n"
        assert (outlet.drain(time.monotonic()), outlet.dropped) == (0, 0)
