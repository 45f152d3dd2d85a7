"""A rolling restart: every member in turn stops, and starts again a moment later."""

lazy from collections.abc import Sequence

from gossip.config import Config
from gossip.events import MemberFailed, MemberLeft, MemberStatus
from simulations.experiments.scenarios.support.recorder import Recorder
from simulations.reports.scenario import (
    Curve,
    Findings,
    Goal,
    Lines,
    Plan,
    Scenario,
    Size,
    Table,
    grid,
    mean,
    select,
)
from simulations.world.world import World
lazy from simulations.reports.scenario import Case, Measured, Run
lazy from simulations.world.host import Host

__all__ = ["SCENARIO"]

SEEDS = 3
LIMIT = 120.0
LOOK_EVERY = 0.01
DOWN = 1.0
"""From the end of a process to the start of the next, seconds."""
WAYS = {"leave": "leaves first", "kill": "killed"}
CONFIG = Config.lan("x")


def run(case: Case, seed: int) -> Measured:
    """Restart each member in turn, waiting for complete views in between."""
    nodes = case["nodes"]
    recorder = Recorder(MemberFailed, MemberLeft)
    world = World(seed, watch=recorder)
    for number in range(nodes):
        host = world.add(f"node-{number:03}")
        if number:
            world.join(host, *list(world.hosts.values())[: min(SEEDS, number)])
    world.run_until(lambda: all(sees(host, nodes) for host in world.running()), LIMIT, every=0.1)
    world.run(5.0)
    recorder.forget()
    started, packets = world.now, world.packets_sent
    stopping, returning = [], []
    for host in list(world.hosts.values()):
        begun = world.now
        if case["how"] == "leave":
            world.leave(host)
            world.run_until(
                lambda host=host: not host.running,  # type: ignore[misc]
                LIMIT,
                every=LOOK_EVERY,
            )
        else:
            world.kill(host)
        stopping.append(world.now - begun)
        world.run(DOWN)
        new = world.restart(host)
        world.join(new, *[peer for peer in world.running() if peer is not new][:SEEDS])
        begun = world.now
        world.run_until(
            lambda: all(sees(host, nodes) for host in world.running()), LIMIT, every=LOOK_EVERY
        )
        returning.append(world.now - begun)
    took = world.now - started
    failed = [told for told in recorder.told_events if told.kind is MemberFailed]
    left = [
        told
        for told in recorder.told_events
        if told.kind is MemberLeft and told.subject != told.observer
    ]
    return {
        "whole pool, s": took,
        "stop, s": sum(stopping) / nodes,
        "return, s": sum(returning) / nodes,
        "slowest return, s": max(returning),
        "announced failed": len(failed),
        "announced left": len(left) / (nodes * (nodes - 1)),
        "packets/s": (world.packets_sent - packets) / nodes / took,
    }


def sees(host: Host, nodes: int) -> bool:
    """Return whether `host` sees exactly `nodes` members alive."""
    return host.node.members.counts[MemberStatus.ALIVE] == nodes


def read(runs: Sequence[Run]) -> Findings:
    """Times against N, for both ways to stop."""
    sizes = sorted({run.case["nodes"] for run in runs})
    largest = sizes[-1]
    conclusions = [
        _conclusion(some, largest, how)
        for how in WAYS
        if (some := select(runs, nodes=largest, how=how))
    ]
    return Findings(_table(runs, sizes), [_plot(runs, sizes)], _goals(runs), conclusions)


def _table(runs: Sequence[Run], sizes: Sequence[int]) -> Table:
    head = (
        "members",
        "how",
        "to stop, s",
        "back for all, s",
        "slowest, s",
        "whole pool, s",
        "announced failed",
        "departures announced, %",
        "packets/s per member",
    )
    names = ("stop, s", "return, s", "slowest return, s", "whole pool, s", "announced failed")
    rows: list[Sequence[str | float]] = []
    for how, label in WAYS.items():
        for n in sizes:
            some = select(runs, nodes=n, how=how)
            means = [mean(some, name) for name in names]
            departures = 100 * mean(some, "announced left")
            rows.append((n, label, *means, departures, mean(some, "packets/s")))
    return Table(head, rows)


def _plot(runs: Sequence[Run], sizes: Sequence[int]) -> Lines:
    curves = [
        Curve(
            f"{label}",
            [(n, mean(select(runs, nodes=n, how=how), "whole pool, s") / n) for n in sizes],
        )
        for how, label in WAYS.items()
    ]
    least = DOWN + CONFIG.leave_propagate_delay
    theory = [(sizes[0], least), (sizes[-1], least)]
    legend = f"least with a leave: {CONFIG.leave_propagate_delay:g} s to propagate, {DOWN:g} s down"
    return Lines(
        "times",
        "How long a rolling restart takes for each member, by the size of the pool",
        "members",
        "seconds per member",
        [*curves, Curve(legend, theory, theory=True)],
        log_x=True,
    )


def _goals(runs: Sequence[Run]) -> list[Goal]:
    failed = sum(run.measured["announced failed"] for run in runs)
    left = [run.measured["announced left"] for run in runs if run.case["how"] == "leave"]
    slowest = max(run.measured["slowest return, s"] for run in runs)
    return [
        Goal("nobody is announced failed", f"{failed:.0f}", failed == 0),
        Goal(
            "everybody hears of every departure of a member that leaves",
            f"{100 * min(left):.2f} %",
            min(left) == 1,
        ),
        Goal(
            "a member is back in all views within 2 s of its start",
            f"{slowest:.2f} s at most",
            slowest <= 2.0,
        ),
    ]


def _conclusion(runs: Sequence[Run], nodes: int, how: str) -> str:
    per_member = mean(runs, "whole pool, s") / nodes
    stopped = "told to leave" if how == "leave" else "killed"
    return (
        f"Restarted one after the other, a member took {per_member:.2f} s in a pool of {nodes} "
        f"when it was {stopped}, of which it was down for {DOWN:g} s."
    )


SCENARIO = Scenario(
    name="rolling",
    title="Rolling restart",
    question="Can every member be restarted in turn without anybody noticing more than it must?",
    setup=(
        f"Pools, profile `lan`. Each member in turn leaves, or is killed, is down for {DOWN:g} s, "
        f"and joins through {SEEDS} others, without memory of its last life. The next one follows "
        "once all views are complete."
    ),
    explanation=(
        "A leave waits for its broadcast and then for `leave_propagate_delay`, so no pool "
        "restarts faster than the dashed line. "
        "A process that is killed and back before its suspicion ends need not be announced at all: "
        "the new process learns its old incarnation in its first push/pull and announces a higher "
        "one. A return takes one push/pull with a seed, then one piece of news, so the time per "
        "member should not depend on N."
    ),
    sizes={
        Size.TINY: Plan(grid(nodes=[4], how=["leave", "kill"])),
        Size.QUICK: Plan(grid(nodes=[40, 20, 10], how=["leave", "kill"])),
        Size.FULL: Plan(grid(nodes=[200, 100, 40, 20, 10], how=["leave", "kill"]), 5),
    },
    run=run,
    read=read,
)
