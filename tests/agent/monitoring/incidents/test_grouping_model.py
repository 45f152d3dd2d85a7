"""However members come and go, each lasting failure is listed, and every incident ends.

A real agent with invented members runs in virtual time. The model knows only what it did to them.
"""

import asyncio
import contextlib
import shutil
import tempfile
from pathlib import Path
from unittest.mock import patch

import pytest
from hypothesis import Phase, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from agent.monitoring.incidents import grouping
from agent.pools.flaps import STEADY
from gossip.swim.evidence import Tcp
from simulations.virtual.loop import VirtualLoop
from tests.support.agents import running
from tests.support.effort import MACHINES
from tests.support.invented import Invented

pytestmark = pytest.mark.slow

NAMES = "abcdef"
SOME = st.lists(st.sampled_from(NAMES), min_size=1, unique=True)
QUIET = {"probe_interval": 3600, "probe_timeout": 1800, "gossip_interval": 60}
LASTING = 90
"""Seconds after which a failure must be listed. That of a flapping member waits for a minute."""


class GroupingMachine(RuleBasedStateMachine):
    def __init__(self):
        super().__init__()
        self.loop = VirtualLoop(limit=1e6)
        self.cleanup = contextlib.ExitStack()
        self.cleanup.callback(self.loop.close)
        self.cleanup.enter_context(patch("time.monotonic", self.loop.time))
        # Invented members share the agent's address, so it would replace each one that fails.
        self.cleanup.enter_context(patch.object(grouping, "replaced_among", lambda *_: set()))
        self.folder = Path(self.cleanup.enter_context(tempfile.TemporaryDirectory()))
        self.stack = contextlib.AsyncExitStack()
        self.alive = set(NAMES)
        self.failed_at = {}
        self.heard = []
        self.tracker = None

    def run(self, action):
        """Call a function on the loop, and let the agent notice what it did."""

        async def act():
            result = action()
            self.tracker.refresh()
            return result

        return self.loop.run_until_complete(act())

    async def start(self):
        agent = await self.stack.enter_async_context(running(pool=QUIET, data_dir=str(self.folder)))
        self.tracker = agent.monitor.incidents
        self.tracker.listeners.append(lambda news: self.heard.append((news, set(self.failed_at))))
        await self.tracker.start()
        self.others = Invented(agent)
        self.others.join(*sorted(self.alive))
        for name, at in self.failed_at.items():
            self.others.failed_earlier(name, self.loop.time() - at)
            self.failed_at[name] = self.loop.time()

    @initialize()
    def first_start(self):
        self.loop.run_until_complete(self.start())

    @rule()
    def restart(self):
        self.loop.run_until_complete(self.stack.aclose())
        shutil.rmtree(self.folder / "serf")  # invented members cannot be joined again
        self.loop.run_until_complete(self.start())

    @rule(names=SOME, tcp=st.sampled_from([None, Tcp.REFUSED, Tcp.UNREACHABLE]))
    def fail(self, names, tcp):
        names = sorted(self.alive.intersection(names))
        self.alive.difference_update(names)
        self.failed_at |= dict.fromkeys(names, self.loop.time())
        self.run(lambda: self.others.fail(*names, tcp=tcp))

    @rule(names=SOME)
    def come_back(self, names):
        names = sorted(set(names) - self.alive)
        self.alive.update(names)
        for name in names:
            self.failed_at.pop(name, None)
        self.run(lambda: self.others.join(*names))

    @rule(name=st.sampled_from(NAMES))
    def flap(self, name):
        for _ in range(3):
            self.fail([name], Tcp.REFUSED)
            self.wait(1)
            self.come_back([name])

    @rule(name=st.sampled_from(NAMES))
    def leave(self, name):
        if name in self.alive:
            self.alive.remove(name)
            self.run(lambda: self.others.leave(name))
        elif name in self.failed_at:
            del self.failed_at[name]
            self.run(lambda: self.others.begin_to_leave(name))  # a force-leave

    @rule(seconds=st.sampled_from([1, 5, 30, 100, 400]))
    def wait(self, seconds):
        self.loop.run_until_complete(asyncio.sleep(seconds))

    @invariant()
    def each_lasting_failure_is_listed(self):
        listed = {
            name for entry in self.open_entries() if not entry.is_covered for name in entry.down
        }
        lasting = {name for name, at in self.failed_at.items() if self.loop.time() - at > LASTING}
        assert lasting <= listed

    @invariant()
    def open_incidents_share_no_id(self):
        ids = [entry.id for entry in self.open_entries()]
        assert len(ids) == len(set(ids))

    @invariant()
    def each_end_has_a_true_reason(self):
        opened = set()
        for incident, failed in self.heard:
            assert (incident.end is None) == (incident.ending is None)
            if incident.end is None:
                opened.add(incident.id)
            elif incident.id in opened:  # one that never opened is reported some time after its end
                opened.remove(incident.id)
                assert incident.ending != "returned" or failed.isdisjoint(
                    incident.unreachable or incident.members
                )

    def open_entries(self):
        return [entry for entry in self.tracker.ledger.entries.values() if entry.end is None]

    def teardown(self):
        try:
            if self.tracker:
                self.come_back(NAMES)
                self.wait(STEADY + LASTING)
                assert self.open_entries() == []
        finally:
            with self.cleanup:
                self.loop.run_until_complete(self.stack.aclose())


TestGrouping = GroupingMachine.TestCase
# Each history starts agents. Short ones can be read without shrinking, which would take minutes.
TestGrouping.settings = settings(
    MACHINES,
    max_examples=MACHINES.max_examples // 4,
    stateful_step_count=MACHINES.stateful_step_count // 3,
    phases=[Phase.generate],
)


def test_a_flapping_member_that_stays_down_does_not_return_with_its_partition():
    machine = GroupingMachine()
    machine.first_start()
    try:
        machine.flap("f")
        machine.fail(NAMES, Tcp.UNREACHABLE)
        machine.wait(5)
        machine.come_back("abcde")
        machine.each_end_has_a_true_reason()
    finally:
        machine.teardown()
