"""Measure simulation speed, memory use and convergence time for large pools."""

import gc
import resource
import sys
from time import perf_counter, process_time
lazy from collections.abc import Callable

from gossip.events import MemberStatus
from simulations.world.shared import SharedWorld, rare_collections
lazy from simulations.world.host import Host

__all__ = ["measure"]

SLICE = 0.05
"""Virtual seconds between convergence checks."""
LIMIT = 300.0
"""Virtual seconds after which a pool is taken not to converge."""


def measure(
    nodes: int,
    *,
    seconds: float = 10.0,
    idle_only: bool = False,
    coordinates: bool = False,
    on_progress: Callable[[str], None] = lambda _step: None,
) -> dict[str, float | int]:
    """Simulate a settled pool: idle, then one event, one kill, one leave.

    The idle phase lasts `seconds` of virtual time. `idle_only` skips the rest. `on_progress`
    receives progress messages. `coordinates` cost time and affect none of the three.
    """
    on_progress(f"making a settled pool of {nodes:,} nodes")
    with rare_collections():
        return _measure(nodes, seconds, on_progress, idle_only=idle_only, coordinates=coordinates)


def _measure(
    nodes: int,
    seconds: float,
    on_progress: Callable[[str], None],
    *,
    idle_only: bool,
    coordinates: bool,
) -> dict[str, float | int]:
    started, started_cpu, before = perf_counter(), process_time(), _memory()
    world = SharedWorld(nodes, coordinates=coordinates)
    for host in world.hosts.values():
        host.keep_events = False
    figures: dict[str, float | int] = {"nodes": nodes, "made in, s": perf_counter() - started}
    on_progress(f"idle for {seconds:g} virtual seconds")
    world.run(2.0)
    gc.collect()
    cpu, wall = process_time(), perf_counter()
    world.run(seconds)
    cpu, wall = process_time() - cpu, perf_counter() - wall
    # Some systems count CPU time in ticks, and a short run ends within one.
    figures["idle node-seconds per CPU second"] = nodes * seconds / (cpu or wall)
    figures["idle node-seconds per wall second"] = nodes * seconds / wall
    if not idle_only:
        _converge(world, figures, on_progress)
    peak = _memory()
    figures["memory at most, MiB"] = peak / 2**20
    figures["bytes per view of a member"] = (peak - before) / nodes**2
    figures["rows held, of all views, percent"] = 100 * world.rows_held() / (2 * nodes**2)
    figures["packets"] = world.packets_sent
    figures["streams"] = world.streams_opened
    figures["all in, s"] = perf_counter() - started
    figures["all in, CPU s"] = process_time() - started_cpu
    return figures


def _converge(
    world: SharedWorld, figures: dict[str, float | int], on_progress: Callable[[str], None]
) -> None:
    hosts = list(world.hosts.values())
    firing, dying, leaving = hosts[0], hosts[1], hosts[2]

    on_progress("one event")
    clock = firing.node.event_clock.time
    _until(
        world,
        figures,
        "one event everywhere",
        lambda: world.fire(firing, "deploy", b"v2"),
        lambda host: host.node.event_clock.time > clock,
    )
    on_progress("one kill")
    _until(
        world,
        figures,
        "one dead member failed everywhere",
        lambda: world.kill(dying),
        lambda host: _status(host, dying.name) is MemberStatus.FAILED,
    )
    on_progress("one leave")
    _until(
        world,
        figures,
        "one leaving member left everywhere",
        lambda: world.leave(leaving),
        lambda host: _status(host, leaving.name) is MemberStatus.LEFT,
    )


def _until(
    world: SharedWorld,
    figures: dict[str, float | int],
    what: str,
    action: Callable[[], object],
    knows: Callable[[Host], bool],
) -> None:
    started, begin = perf_counter(), world.now
    action()
    waiting = world.running()

    def all_know() -> bool:
        nonlocal waiting
        waiting = [host for host in waiting if host.running and not knows(host)]
        return not waiting

    world.run_until(all_know, LIMIT, every=SLICE)
    figures[f"{what}, virtual s"] = world.now - begin
    figures[f"{what}, wall s"] = perf_counter() - started


def _status(host: Host, name: str) -> MemberStatus:
    member = host.node.members.get(name)
    return MemberStatus.NONE if member is None else member.status


def _memory() -> int:
    """Return this process's peak resident memory in bytes."""
    unit = 1 if sys.platform == "darwin" else 1024
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * unit
