"""Time until a death is announced everywhere, with and without early verdicts."""

from statistics import median
lazy from collections.abc import Sequence

from gossip.events import MemberFailed
from simulations.experiments.scenarios.support.detectors import Detector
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
from simulations.world.network import Weather
from simulations.world.shared import SharedWorld
from simulations.world.switches import without
lazy from simulations.reports.scenario import Case, Measured, Run

__all__ = ["SCENARIO"]

LIMIT = 120.0
SETTLE = 2.0
"""Seconds after the last announcement in which packets are still counted."""
PROCESS, MACHINE = "process", "machine"
DETECTORS = (Detector.BASELINE.value, Detector.CURRENT.value)
KEYS = ("dies", "deaths", "loss", "nodes", "detector")


def run(case: Case, seed: int) -> Measured:
    """Kill processes or machines at one moment, and wait until all others announce them."""
    recorder = Recorder(MemberFailed)
    with without(Detector(case["detector"]).lacks) as settings:
        weather = Weather(loss=case["loss"])
        world = SharedWorld(
            case["nodes"], seed, watch=recorder, weather=weather, coordinates=False, **settings
        )
        world.run(world.rng.uniform(1, 10))
        start, packets, streams = world.now, world.packets_sent, world.streams_opened
        victims = world.rng.sample(list(world.hosts), case["deaths"])
        for name in victims:
            world.kill(world.hosts[name], machine=case["dies"] == MACHINE)
        others = len(world.running())

        def times() -> list[float]:
            return [told.at - start for told in recorder.told_events if told.subject in victims]

        world.run_until(lambda: len(times()) >= others * len(victims), LIMIT, every=0.1)
        world.run(SETTLE)
    return {
        "first": min(times()),
        "all": max(times()),
        "false": len(recorder.told_events) - len(times()),
        "packets": world.packets_sent - packets - 2 * others * (world.now - start),
        "streams": world.streams_opened - streams,
    }


def seconds(runs: Sequence[Run], **case: object) -> list[float]:
    """Return the sorted times until all have announced the deaths."""
    return sorted(run.measured["all"] for run in select(runs, **case))


def read(runs: Sequence[Run]) -> Findings:
    """Tabulate every case, and plot single deaths against the pool's size."""
    rows = []
    for values in sorted({tuple(run.case[key] for key in KEYS) for run in runs}):
        some = select(runs, **dict(zip(KEYS, values, strict=True)))
        times = seconds(some)
        slow = times[round(0.99 * (len(times) - 1))]
        rows.append([*values, median(times), slow, mean(some, "packets"), mean(some, "streams")])
    table = Table((*KEYS, "median, s", "99 %, s", "packets beyond idle", "TCP connections"), rows)
    plot = _plot(select(runs, deaths=1, loss=0))
    false = sum(run.measured["false"] for run in runs)
    goal = Goal("no running member is announced as failed", f"{false:.0f} announcements", not false)
    conclusions = [_conclusion(curve) for curve in plot.curves if curve.points]
    return Findings(table, [plot], [goal], conclusions)


def _plot(single: Sequence[Run]) -> Lines:
    sizes = sorted({run.case["nodes"] for run in single})

    def medians(dies: str, which: str) -> list[tuple[float, float]]:
        return [
            (nodes, median(times))
            for nodes in sizes
            if (times := seconds(single, dies=dies, detector=which, nodes=nodes))
        ]

    curves = [
        Curve(f"{dies}, {which}", medians(dies, which))
        for dies in (MACHINE, PROCESS)
        for which in DETECTORS
    ]
    return Lines(
        "times",
        "Time until every member announces a death, by what died",
        "members",
        "seconds, median",
        curves,
        note=f"n = {len(single)} runs; equal curves cover each other",
    )


def _conclusion(curve: Curve) -> str:
    times = ", ".join(f"{y:.1f} s at {x} members" for x, y in curve.points)
    return f"Dead {curve.label}: {times}."


def cases(nodes: Sequence[int], *, loss: float = 0, deaths: Sequence[int] = (1,)) -> list[Case]:
    """Return these cases for both kinds of death and both detectors."""
    return grid(
        nodes=nodes, loss=[loss], deaths=deaths, dies=[PROCESS, MACHINE], detector=DETECTORS
    )


CASES = [*cases([60, 30, 10]), *cases([30, 10], loss=0.1), *cases([10], deaths=[3, 5])]
SCENARIO = Scenario(
    name="crashes",
    title="A killed process beside a dead machine",
    question="How much sooner is a death announced if the machine still resets connections?",
    setup=(
        "Settled pools, profile `lan`. Each seed runs with the current detector and with the "
        "baseline, which has no examinations."
    ),
    explanation=(
        "A killed process is announced 2.1 s after the first ping that it misses, at any pool "
        "size. "
        "The wait for that ping is random and causes the spread. A dead machine, or several deaths "
        "at once, cannot be told from a short cut, so the suspicion decides them."
    ),
    sizes={
        Size.TINY: Plan(cases([6, 10])),
        Size.QUICK: Plan(CASES, 20),
        Size.FULL: Plan(CASES, 100),
    },
    run=run,
    read=read,
)
