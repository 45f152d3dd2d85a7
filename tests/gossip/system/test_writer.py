"""The background writer on a slow or full disk."""

import asyncio

import pytest

from gossip.system.writer import RETRY_INTERVAL, Writer

pytestmark = pytest.mark.virtual_time


class File:
    """An owner, and its worker. A write takes a second, and the first `failures` fail."""

    def __init__(self, failures=0):
        self.failures = failures
        self.state = self.submitted = None
        self.stored = []
        self.writer = Writer(self, self.next_job, self.on_result)

    def change(self, state):
        self.state = state
        self.writer.write()

    def next_job(self):
        if self.state == self.submitted:
            return None
        state = self.submitted = self.state
        return lambda: self.stored.append(state)

    def on_result(self, error):
        if error:
            self.submitted = None

    def submit(self, job, done):
        def end():
            self.failures -= 1
            done(OSError("full") if self.failures >= 0 else job())

        asyncio.get_running_loop().call_later(1, end)


async def test_changes_during_a_write_share_the_next_and_a_flush_waits_for_it():
    file = File()
    for state in "abc":
        file.change(state)
    assert await file.writer.flush(10)
    assert file.stored == ["a", "c"]


async def test_a_failed_write_is_repeated_after_a_pause():
    file = File(failures=1)
    file.change("a")
    await asyncio.sleep(RETRY_INTERVAL)
    assert file.stored == []
    await asyncio.sleep(3)
    assert file.stored == ["a"]


async def test_the_earliest_deadline_counts():
    file = File()
    file.state = "a"
    for seconds in (20, 2, 30):
        file.writer.write_within(seconds)
    await asyncio.sleep(4)
    assert file.stored == ["a"]


@pytest.mark.parametrize("stop_at", [0.5, 1.5])
async def test_a_stop_during_or_after_a_failing_write_tries_once_more(stop_at):
    file = File(failures=1)
    file.change("a")
    await asyncio.sleep(stop_at)
    assert await file.writer.close(3)
    assert file.stored == ["a"]


async def test_a_stop_gives_up_on_a_slow_disk_and_no_write_begins_afterwards():
    file = File(failures=1)
    file.change("a")
    assert not await file.writer.close(0.5)
    file.change("b")
    await asyncio.sleep(60)
    assert file.stored == []
