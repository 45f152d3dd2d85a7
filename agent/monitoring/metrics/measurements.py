"""The agent's own measurements: request times and garbage collection."""

import gc
import time
from functools import cache
lazy from collections.abc import Callable

from agent.monitoring.metrics.stability import Stability
from gossip.swim.meter import Meter
lazy from agent.watches.watcher import Watches
lazy from gossip.system.tasks import Tasks

__all__ = ["Measurements"]


class Measurements:
    """What one agent measures besides its pools.

    Attributes:
        tasks: the agent's background tasks.
        watches: returns the agent's watches, if they run.
        meter: samples under Consul's names and in Consul's units.
        notifications: messages that were delivered or dropped, and attempts that failed.
    """

    def __init__(self, tasks: Tasks, watches: Callable[[], Watches | None]) -> None:
        self.tasks = tasks
        self.watches = watches
        self.meter = Meter()
        self.notifications = {"delivered": 0, "failed": 0, "dropped": 0}
        self.gc = _gc_timer()
        self.stability = Stability()

    def time_request(self, method: str, route: str, seconds: float) -> None:
        """Record a request. `route` is the declared path, and `method` is one that it accepts."""
        self.meter.observe(_request_name(method, route), seconds * 1000)


@cache  # bounded by the table of routes
def _request_name(method: str, route: str) -> str:
    return f"http.{method}{route.replace('/', '.')}{'_' if route.endswith('/') else ''}"


class _GcTimer:
    """Counts the garbage collections of this process and adds up their durations."""

    def __init__(self) -> None:
        self.runs = self.pause_ns = 0
        self._began = time.perf_counter_ns()

    def __call__(self, phase: str, _info: object) -> None:
        if phase == "start":
            self._began = time.perf_counter_ns()
        else:
            self.runs += 1
            self.pause_ns += time.perf_counter_ns() - self._began


@cache  # agents in one process share it
def _gc_timer() -> _GcTimer:
    gc.callbacks.append(timer := _GcTimer())
    return timer
