"""Restarts of a failing loop, and the time for which it is reported."""

import asyncio
import logging

import pytest

from gossip.system.task_failures import Failure, collect_failures
from gossip.system.tasks import Tasks

log = logging.getLogger(__name__)


@pytest.mark.virtual_time
@pytest.mark.parametrize("error", [RuntimeError, asyncio.CancelledError])
async def test_the_pause_grows_and_a_stopped_loop_is_no_longer_reported(error):
    clock = asyncio.get_running_loop().time
    starts = []

    async def fail():
        starts.append(clock())
        raise error

    failures = collect_failures()
    tasks = Tasks(log)
    tasks.keep("tests", fail)
    await asyncio.sleep(200)
    assert [round(one - starts[0]) for one in starts] == [0, 1, 3, 7, 15, 31, 63, 123, 183]
    assert [one.is_lasting(clock()) for one in failures] == [True]
    await tasks.cancel()
    assert not failures


@pytest.mark.virtual_time
async def test_a_cleanup_that_fails_does_not_undo_a_cancellation():
    async def loop():
        try:
            await asyncio.Future()
        finally:
            raise RuntimeError

    task = Tasks(log).keep("tests", loop)
    await asyncio.sleep(1)
    task.cancel()
    await asyncio.sleep(5)
    assert task.done()


@pytest.mark.parametrize(("interval", "recovery"), [(10, 300), (3600, 7200), (86400, 172800)])
def test_a_loop_is_reported_from_its_third_failure_until_it_has_recovered(interval, recovery):
    failure = Failure("tests")
    for now in (interval, 2 * interval, 3 * interval):
        assert not failure.is_lasting(now)
        failure.note(RuntimeError(), now - interval, now)
    assert failure.is_lasting(now + recovery)
    assert not failure.is_lasting(now + recovery + 5)
    assert failure.note(RuntimeError(), now, now + recovery + 5) == 1
