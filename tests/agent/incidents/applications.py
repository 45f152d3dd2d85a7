"""Lets the members' applications fail around each fault, and records what they did.

Each has a periodic check. It follows its plan whatever becomes of its agent.
"""

import asyncio
import json
from random import Random
lazy from collections.abc import Awaitable, Callable

from tests.agent.incidents.plan import CHECK_INTERVAL, Care, Pattern
from tests.agent.incidents.record import OUTPUT, Case, Course, Span, Status
lazy from tests.agent.incidents.fleet import Fleet
lazy from tests.agent.incidents.plan import Failure, Fault

__all__ = ["Applications"]

TOGETHER = 5.0
"""Seconds within which the members of one failure begin to fail."""
CALM = 45.0
"""Seconds beyond the delay from the last repair of an application to the next failure."""


class Applications:
    """The applications of a fleet."""

    def __init__(self, fleet: Fleet) -> None:
        self._fleet = fleet
        self._delay = fleet.record.plan.report_delay
        self._rng = Random(f"failures {fleet.record.plan.seed}")
        self._course = Course()
        self._stopped: dict[str, tuple[float, Status]] = {}
        fleet.on_status = self._note_status

    async def install(self, name: str) -> None:
        """Register the checks of a member. Its data directory keeps them."""
        for check in self._fleet.record.plan.checks:
            body = {"Name": check, "TCP": _address(name, check), "Interval": f"{CHECK_INTERVAL:g}s"}
            await self._fleet.put(name, "/v1/agent/check/register", json.dumps(body).encode())

    async def fail_around(self, fault: Fault, make_fault: Callable[[], Awaitable[None]]) -> None:
        """Play the failures of a fault around `make_fault`, and add their course to its episode."""
        fleet = self._fleet
        course = self._course = Course()
        lead = max([0.0, *(-one.offset for one in fault.failures)])
        async with asyncio.TaskGroup() as tasks:
            for failure in fault.failures:
                tasks.create_task(self._fail(failure, after=lead + failure.offset))
            await asyncio.sleep(lead)
            await make_fault()
        episode = fleet.record.episodes[-1]
        spans = [*(case.down[-1] for case in course.cases), *course.maintenance.values()]
        repaired_at = max([episode.whole_at, *(span.end for span in spans)])
        await asyncio.sleep(repaired_at + self._delay + CALM - fleet.now)
        messages = episode.messages + fleet.inbox
        fleet.inbox = []
        episode.messages = [one for one in messages if one.kind != "unhealthy"]
        course.messages = [one for one in messages if one.kind == "unhealthy"]
        episode.course = course

    def _note_status(self, name: str, status: Status) -> None:
        now = self._fleet.now
        if status is not Status.UP:
            self._stopped[name] = now, status
        elif name in self._stopped:
            since, reason = self._stopped.pop(name)
            self._course.stops.setdefault(name, []).append((Span(since, now), reason))

    async def _fail(self, failure: Failure, after: float) -> None:
        await asyncio.sleep(after)
        members = " ".join(failure.members)
        self._fleet.note(f"FAILURE of {failure.check} [{members}]: {failure.pattern}")
        cases = [Case(failure, name) for name in failure.members]
        self._course.cases += cases
        await asyncio.gather(self._maintain(failure), *map(self._play, cases))

    async def _play(self, case: Case) -> None:
        fleet = self._fleet
        address = _address(case.member, case.failure.check)
        await asyncio.sleep(self._rng.uniform(0.1, TOGETHER))
        ends_at = fleet.now + case.failure.seconds
        while True:
            down, up = self._next_lengths(case.failure)
            began_at = fleet.now
            fleet.note(f"{case.failure.check} on {case.member} is down for {down:.1f} s")
            fleet.broken[address] = OUTPUT
            await asyncio.sleep(down)
            del fleet.broken[address]
            case.down.append(Span(began_at, fleet.now))
            if fleet.now + up >= ends_at:
                return
            await asyncio.sleep(up)

    def _next_lengths(self, failure: Failure) -> tuple[float, float]:
        """Return the seconds for which an application is down, and then up."""
        uniform = self._rng.uniform
        match failure.pattern:
            case Pattern.DEATH:
                return failure.seconds, 1.0
            case Pattern.CRASH_LOOP:
                return uniform(0.3, 0.6) * self._delay, uniform(1, self._delay / 3)
            case Pattern.BLIPS:
                margin = 2 * CHECK_INTERVAL
                return uniform(1, self._delay - margin), self._delay + margin + uniform(0, 10)

    async def _maintain(self, failure: Failure) -> None:
        if failure.care is Care.NONE:
            return
        fleet = self._fleet
        name = failure.members[0]
        target = "/v1/agent/maintenance?enable=true"
        seconds = self._rng.uniform(0.2, 0.6) * failure.seconds
        if failure.care is Care.THROUGHOUT:
            seconds = failure.seconds + TOGETHER + self._delay
        elif failure.care is Care.HOLD:
            await asyncio.sleep(self._rng.uniform(0, 2 * self._delay))
            target += "&for=1h"
        await fleet.put(name, target)
        began_at = fleet.now
        fleet.note(f"maintenance of {name} begins ({failure.care})")
        await asyncio.sleep(seconds)
        await fleet.end_maintenance(name)
        self._course.maintenance[name] = Span(began_at, fleet.now)
        if failure.care is Care.HOLD:
            self._course.holds[name] = Span(began_at, fleet.now)


def _address(name: str, check: str) -> str:
    return f"{check}.{name}:80"
