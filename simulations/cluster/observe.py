"""Observe agents' members and events through their HTTP API.

Each agent gets two blocking queries, ``/v1/agent/members`` and ``/v1/event/feed``, so an idle
cluster is not disturbed. Changes are timestamped when the response arrives. `cpu_seconds` reports
the observer's cost; the cost of responding counts towards the agents' CPU time.
A server in the WAN pool gets a third query, for the members of that pool.
"""

import asyncio
import base64
import json
import time
from itertools import combinations
from statistics import median
from typing import Any
from urllib.parse import urlencode
lazy from collections.abc import Iterable

from gossip.serf.coordinates import Coordinate, distance
from simulations.cluster.results.record import OBSERVING_ENDED
from simulations.local.agent import ALIVE
from simulations.local.http_requests import HttpError
lazy from simulations.cluster.results.record import Record
lazy from simulations.local.agent import LocalAgent
lazy from simulations.plans.plan import Plan

__all__ = ["Observer", "one_way_time"]

WAIT = 60.0
"""Seconds that one blocking query waits at most."""
RETRY = 0.1
"""Seconds until an agent that did not answer is asked again."""


class Observer:
    """Follows agents from `follow` to `forget`.

    Attributes:
        views: member statuses, by observing agent.
        wan_views: the same for the WAN pool, whose members have the names of their nodes here.
        wan_changes: the changes of `wan_views` after `begin`, like `Record.changes`.
        events: which of the `awaited` events have arrived, by agent. Each is a name and a
            payload. An empty payload stands for any.
        record: receives the observations after `begin`.
        begun: the monotonic time of `begin`, or of construction until then.
    """

    def __init__(self, awaited: Iterable[tuple[str, str]] = ()) -> None:
        self.views: dict[str, dict[str, int]] = {}
        self.wan_views: dict[str, dict[str, int]] = {}
        self.wan_changes: list[tuple[float, str, str, int]] = []
        self.events: dict[str, set[tuple[str, str]]] = {}
        self._awaited = set(awaited)
        self._nodes: set[str] = set()
        self._cursors: dict[str, str] = {}
        """They outlast a restart, so that the new process is not credited with old events."""
        self._changes: dict[str, asyncio.Event] = {}
        self.record: Record | None = None
        self.begun = time.monotonic()
        self._tasks: dict[str, list[asyncio.Task[None]]] = {}
        self._cpu = time.process_time()

    @classmethod
    def of_plan(cls, plan: Plan) -> Observer:
        """Return an observer that awaits the events which the plan expects."""
        return cls((step.event, step.payload) for step in plan.steps if step.event)

    def begin(self, record: Record) -> None:
        """Reset the clocks and start recording."""
        self.begun = time.monotonic()
        self.record = record
        self._cpu = time.process_time()
        record.epoch = time.time()
        for by, view in self.views.items():
            for guest in sorted(view.keys() - self._nodes):
                self._saw(by, guest, view[guest], 0.0)

    @property
    def now(self) -> float:
        """Seconds since the beginning."""
        return time.monotonic() - self.begun

    @property
    def cpu_seconds(self) -> float:
        """Processor time of this process since the beginning."""
        return time.process_time() - self._cpu

    def follow(self, agent: LocalAgent, *, wan: bool = False) -> None:
        """Watch an agent that was just started, with `wan` also in the WAN pool."""
        self.views[agent.name] = {}
        self.events[agent.name] = set()
        self._nodes.add(agent.name)
        self._tasks[agent.name] = [
            asyncio.create_task(self._follow(agent, "/v1/agent/members", self._members)),
            asyncio.create_task(self._follow_feed(agent)),
        ]
        if wan:
            self.wan_views[agent.name] = {}
            following = self._follow(agent, "/v1/agent/members", self._wan_members, "&wan=1")
            self._tasks[agent.name].append(asyncio.create_task(following))
        for task in self._tasks[agent.name]:
            task.add_done_callback(self._ended)

    def forget(self, agent: LocalAgent) -> None:
        """Stop watching an agent."""
        for task in self._tasks.pop(agent.name, ()):
            task.cancel()
        self.views.pop(agent.name, None)
        self.wan_views.pop(agent.name, None)
        self._notify(agent.name)

    async def change_at(self, name: str) -> None:
        """Wait until an agent's view or events may have changed."""
        await self._changes.setdefault(name, asyncio.Event()).wait()

    def notify_all(self) -> None:
        """End every `change_at`."""
        for name in list(self._changes):
            self._notify(name)

    def _notify(self, name: str) -> None:
        if change := self._changes.pop(name, None):
            change.set()

    async def close(self) -> None:
        """Stop watching all agents."""
        tasks = [task for tasks in self._tasks.values() for task in tasks]
        self._tasks.clear()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def alive(self, name: str, *, wan: bool = False) -> set[str]:
        """Return the nodes that an agent sees alive. Members that were never followed are guests."""
        view = (self.wan_views if wan else self.views).get(name, {})
        return {about for about, status in view.items() if status == ALIVE} & self._nodes

    async def _follow(self, agent: LocalAgent, path: str, take: Any, query: str = "") -> None:
        index = 0
        while True:
            try:
                answer = await agent.call(
                    "GET", f"{path}?index={index}&wait={WAIT:g}s{query}", within=2 * WAIT
                )
                at = self.now
                index = answer.index
                take(agent.name, json.loads(answer.body), at)
                self._notify(agent.name)
            except (
                OSError,
                ValueError,
            ):  # the agent is starting, stopping or was killed mid-response
                index = 0
                await asyncio.sleep(RETRY)

    async def _follow_feed(self, agent: LocalAgent) -> None:
        """Read the event log. The list holds only 256 events, and a node can get more at once."""
        while True:
            query = urlencode({"after": self._cursors.get(agent.name, ""), "wait": f"{WAIT:g}s"})
            try:
                answer = await agent.call("GET", f"/v1/event/feed?{query}", within=2 * WAIT)
                at, page = self.now, json.loads(answer.body)
            except (OSError, ValueError) as error:  # as in `_follow`
                if isinstance(error, HttpError) and error.status == 404:  # an agent without a log
                    await self._follow(agent, "/v1/event/list", self._events)
                await asyncio.sleep(RETRY)
                continue
            self._cursors[agent.name] = page["Cursor"]
            self._events(agent.name, [one for one in page["Entries"] if one["Kind"] == "event"], at)
            self._notify(agent.name)

    def _ended(self, task: asyncio.Task[None]) -> None:
        """Record a task's exception as a problem, since nothing awaits these tasks."""
        if not task.cancelled() and (error := task.exception()) is not None and self.record:
            self.record.problems.append(f"{OBSERVING_ENDED}: {error!r}")

    def _members(self, by: str, members: list[dict[str, Any]], at: float) -> None:
        view = self.views[by]
        seen = {member["Name"]: int(member["Status"]) for member in members}
        for about in sorted(seen.keys() | view.keys()):
            status = seen.get(about, 0)
            if view.get(about, 0) != status:
                self._saw(by, about, status, at)
        self.views[by] = seen
        self._note_addresses(by, members, at, wan=False)

    def _wan_members(self, by: str, members: list[dict[str, Any]], at: float) -> None:
        view = self.wan_views[by]
        seen = {_node_of(member, wan=True): int(member["Status"]) for member in members}
        for about in sorted((seen.keys() | view.keys()) & self._nodes):
            status = seen.get(about, 0)
            if view.get(about, 0) != status and self.record is not None:
                self.wan_changes.append((at, by, about, status))
        self.wan_views[by] = seen
        self._note_addresses(by, members, at, wan=True)

    def _note_addresses(
        self, by: str, members: list[dict[str, Any]], at: float, *, wan: bool
    ) -> None:
        if self.record is not None and self.record.moves.made:
            alive = (member for member in members if member["Status"] == ALIVE)
            addresses = {_node_of(member, wan=wan): member["Addr"] for member in alive}
            self.record.moves.note_view((by, wan), lambda name: addresses.get(name, ""), at)

    def _saw(self, by: str, about: str, status: int, at: float) -> None:
        if self.record is not None:
            if about not in self._nodes:
                self.record.guests.add(about)
            self.record.saw(by, about, status, at)

    def _events(self, at_node: str, events: list[dict[str, Any]], at: float) -> None:
        for event in events if self._awaited else ():
            payload = base64.b64decode(event["Payload"] or "").decode(errors="surrogateescape")
            self.events[at_node] |= self._awaited & {(event["Name"], ""), (event["Name"], payload)}
        if self.record is not None:
            for event in events:
                self.record.arrived(event["ID"], at_node, at)


def _node_of(member: dict[str, Any], *, wan: bool) -> str:
    """Return the name of a member's node. The WAN pool calls a member NODE.DATACENTER."""
    name: str = member["Name"]
    return name.rpartition(".")[0] if wan else name


async def one_way_time(agent: LocalAgent) -> float:
    """Return the median one-way latency over all pairs, in seconds, or 0 if unknown.

    The estimate comes from network coordinates, so it includes the time a process takes to wake up
    and read a probe.

    Raises:
        OSError: the agent does not answer.
    """
    answer = await agent.call("GET", "/v1/coordinate/nodes")
    coordinates = [
        Coordinate(
            tuple(entry["Coord"]["Vec"]),
            *(entry["Coord"][key] for key in ("Error", "Adjustment", "Height")),
        )
        for entry in answer.json()
    ]
    trips = [distance(a, b) for a, b in combinations(coordinates, 2)]
    return median(trips) / 2 if trips else 0.0
