"""Tells how long ago something really happened. It is the one place that converts past times.

Two clocks of a member omit some time:

    clock                           omits                    dates
    the core's local time           stalls and suspensions   logged events, `SerfMember.gone_at`
    the driver's, monotonic time    suspensions              `Change.at`

`Node.driver_time` knows only their present difference, so it suits only deadlines. The timeline
keeps the earlier differences too. The wall clock has no part in it, so a step of that changes nothing.

A suspension also moves the entries of the failure table back, because the core itself compares and
sends their ages; see `Node.note_suspension`.
"""

from bisect import bisect_left, bisect_right
from math import inf
from operator import attrgetter
from typing import NamedTuple

lazy from gossip.serf.node import Node
lazy from gossip.serf.status.failure_table import Entry
lazy from gossip.swim.evidence import Change
lazy from gossip.system.machine import Machine

__all__ = ["Timeline"]

RESOLUTION = 0.1
"""Seconds by which a clock must fall further behind before that is noted."""
MAX_STEPS = 1024
"""Most steps kept. A quarter of them is then merged into their neighbors."""


class _Step(NamedTuple):
    """How far the clocks lag from a `local` time on, and after the change with this `number`."""

    local: float
    number: int
    stalled: float
    slept: float

    @property
    def lag(self) -> float:
        """The seconds that local time omits."""
        return self.stalled + self.slept


class Timeline:
    """The stalls and suspensions of one node, which has had no input yet."""

    def __init__(self, machine: Machine, node: Node) -> None:
        self._machine = machine
        self._node = node
        slept = max(machine.slept(), machine.slept())  # a stall within a reading lowers it
        self._steps = [_Step(-inf, -1, 0.0, slept)]
        self._seen_stalls = 0

    # Ages, in seconds

    def since_local(self, local: float) -> float:
        """Return the age of a local time."""
        step = self._steps[bisect_right(self._steps, local, key=attrgetter("local")) - 1]
        return self._machine.clock() - (local + step.stalled) + self._slept_since(step)

    def since_change(self, change: Change) -> float:
        """Return the age of a change in the journal."""
        step = self._steps[bisect_left(self._steps, change.number, key=attrgetter("number")) - 1]
        return self._machine.clock() - change.at + self._slept_since(step)

    def since_entry(self, entry: Entry) -> float:
        """Return the age of an entry that is in the failure table now."""
        return self._machine.clock() - entry.at + self._unnoted_suspension()

    def _slept_since(self, step: _Step) -> float:
        return self._steps[-1].slept - step.slept + self._unnoted_suspension()

    def _unnoted_suspension(self) -> float:
        seconds = self._machine.slept() - self._steps[-1].slept
        return seconds if seconds >= RESOLUTION else 0.0

    # Following the clocks

    def catch_up(self) -> None:
        """Tell the node of a suspension, and note any stall. Call it before the node's inputs."""
        self.note_stall()
        if seconds := self._unnoted_suspension():
            self._node.note_suspension(seconds, self._machine.clock())
            self._add_step(self._steps[-1].slept + seconds)

    def note_stall(self) -> None:
        """Note a stall that the node's last inputs have revealed."""
        stalls = self._node.stats.get("stalls", 0)
        if stalls == self._seen_stalls:  # only a stall changes the difference of the clocks
            return
        self._seen_stalls = stalls
        last = self._steps[-1]
        if self._stalled() - last.stalled >= RESOLUTION:
            self._add_step(last.slept)

    def _stalled(self) -> float:
        local = self._node.local_time
        return self._node.driver_time(local) - local

    def _add_step(self, slept: float) -> None:
        node = self._node
        self._steps.append(_Step(node.local_time, node.journal.number, self._stalled(), slept))
        if len(self._steps) > MAX_STEPS:
            self._thin()

    def _thin(self) -> None:
        """Drop the steps whose loss misdates the past least, relative to its age."""
        steps, newest = self._steps, self._steps[-1]

        def error(index: int) -> float:
            before, after = steps[index - 1], steps[index + 1]
            age = newest.local + newest.lag - (after.local + after.lag)
            return (after.lag - before.lag) / (age + RESOLUTION)

        every_other = range(1, len(steps) - 1, 2)
        dropped = set(sorted(every_other, key=error)[: MAX_STEPS // 4])
        self._steps = [step for index, step in enumerate(steps) if index not in dropped]
