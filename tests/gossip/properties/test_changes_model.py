"""Blocking queries: versions and wake-ups (S16, L10)."""

import asyncio
lazy from collections.abc import Coroutine

import pytest
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from gossip.system.waiters import Changes
from tests.support.effort import MACHINES

pytestmark = pytest.mark.slow


class ChangesMachine(RuleBasedStateMachine):
    """Waiters arrive, cancel, and wake only for the change that they wait for."""

    def __init__(self) -> None:
        super().__init__()
        self.loop = asyncio.new_event_loop()
        self.version = 1
        self.changes = Changes(lambda: self.version)
        self.closed = False
        self.waiting: list[tuple[int, asyncio.Task[int]]] = []

    def _settle(self) -> None:
        async def turns() -> None:
            for _ in range(3):
                await asyncio.sleep(0)

        self.loop.run_until_complete(turns())

    def _start(self, work: Coroutine[object, object, int]) -> asyncio.Task[int]:
        task = self.loop.create_task(work)
        self._settle()
        return task

    def _assert_outdated_are_woken(self) -> None:
        woken = [task for seen, task in self.waiting if seen != self.version]
        self.waiting = [(seen, task) for seen, task in self.waiting if seen == self.version]
        assert all(task.result() == self.version for task in woken)

    @rule(behind=st.integers(-1, 2))
    def wait(self, behind: int) -> None:
        """Any index but the current one, even from before a restart, returns immediately."""
        seen = self.version - behind
        task = self._start(self.changes.wait(seen))
        self._assert_outdated_are_woken()  # a new caller checks too
        if behind or self.closed:
            assert task.result() == self.version
        else:
            assert not task.done()
            self.waiting.append((seen, task))

    @rule(told=st.booleans())
    def change(self, told: bool) -> None:
        self.version += 1
        if told:
            self.check()

    @rule()
    def check(self) -> None:
        self.changes.check()
        self._settle()
        self._assert_outdated_are_woken()

    @rule(which=st.integers(0, 9))
    def give_up(self, which: int) -> None:
        if self.waiting:
            _, task = self.waiting.pop(which % len(self.waiting))
            task.cancel()
            self._settle()
            assert task.cancelled()

    @rule()
    def close(self) -> None:
        self.changes.close()
        self._settle()
        self.closed = True
        assert all(task.result() == self.version for _, task in self.waiting)
        self.waiting.clear()

    @invariant()
    def nobody_is_woken_for_nothing_or_kept_for_nobody(self) -> None:
        assert not any(task.done() for _, task in self.waiting)
        assert self.changes.waiting == len(self.waiting)

    def teardown(self) -> None:
        for _, task in self.waiting:
            task.cancel()
        self._settle()
        self.loop.close()


TestChanges = ChangesMachine.TestCase
TestChanges.settings = MACHINES
