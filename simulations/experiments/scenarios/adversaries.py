"""What early verdicts cost: members announced as failed in troubles that are not deaths."""

from functools import partial
from math import sqrt
from statistics import fmean, pstdev
from typing import NamedTuple
lazy from collections.abc import Callable, Sequence

from gossip.events import MemberFailed
from simulations.experiments.scenarios.support import troubles
from simulations.experiments.scenarios.support.blocked import BlockedWorld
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
from simulations.world.network import Rejection
from simulations.world.switches import without
lazy from simulations.reports.scenario import Case, Measured, Run

__all__ = ["ADVERSARIES", "SCENARIO"]

AFTER = 25.0
"""Seconds watched after a trouble, for suspicions that are still running."""
GRACE = 2.0
NOISE = 3
"""Standard errors that a row may differ by chance. Two would be exceeded by some of the rows."""


class Adversary(NamedTuple):
    """A trouble and the amounts to try. `like_a_crash`: the pool sees just one closed port."""

    begin: Callable[[BlockedWorld, float], float]
    amounts: Sequence[float]
    nodes: int = 10
    like_a_crash: bool = False


_reset = partial(troubles.cut_off, rejection=Rejection.RESET)
HALF = "half cannot send to the other half, s"
RESTART = "restart, down for s"
ADVERSARIES = {
    "process stopped, s": Adversary(troubles.stop, (1, 3, 5, 5.5, 6, 8)),
    "two starved, ms per input": Adversary(troubles.starve, (80, 100, 130)),
    "loss for 2 minutes, %": Adversary(troubles.lose, (1, 10, 30)),
    "loss for 6 s, %": Adversary(partial(troubles.lose, seconds=6), (50, 80)),
    HALF: Adversary(partial(troubles.cut_off, both_ways=False), (2, 4, 5, 6, 8)),
    "directed pairs cut for a minute, %": Adversary(troubles.cut_pairs, (10, 30, 50)),
    "halves reset each other, s": Adversary(_reset, (1, 3, 4, 5, 6)),
    "one half resets the other, s": Adversary(partial(_reset, both_ways=False), (2, 4, 8)),
    "two cut off by resets, s": Adversary(partial(_reset, count=2), (3, 4, 5, 6)),
    "one cut off by resets, s": Adversary(
        partial(_reset, count=1), (2, 3, 4, 5), like_a_crash=True
    ),
    "one cut off by ICMP, s": Adversary(
        partial(troubles.cut_off, count=1, rejection=Rejection.ICMP), (3, 4, 5)
    ),
    "one silent, s": Adversary(partial(troubles.cut_off, count=1), (3, 4, 5, 6)),
    RESTART: Adversary(troubles.restart, (0.2, 1, 2, 2.5, 3, 4), like_a_crash=True),
    "all refuse TCP, % loss": Adversary(troubles.refuse_tcp, (0, 10, 30)),
    "one accuses all, names used": Adversary(troubles.slander, (1, 3)),
    "a third stalls at 5 % loss, up to s": Adversary(troubles.stall, (0.5, 1, 3)),
    "4 of 32 blocked, s": Adversary(troubles.block, (8, 33), nodes=32),
    "halves of 30 reset each other, s": Adversary(_reset, (4, 6), nodes=30),
    "two of 30 cut off by resets, s": Adversary(partial(_reset, count=2), (4, 6), nodes=30),
    "loss among 30 for 2 minutes, %": Adversary(troubles.lose, (1, 30), nodes=30),
}


def run(case: Case, seed: int) -> Measured:
    """Count the members that anybody announced as failed. Blocked members count in neither role."""
    adversary, recorder = ADVERSARIES[case["adversary"]], Recorder(MemberFailed)
    with without(Detector(case["detector"]).lacks) as settings:
        world = BlockedWorld(adversary.nodes, seed, watch=recorder, coordinates=False, **settings)
        world.run(world.rng.uniform(1, adversary.nodes))
        seconds = adversary.begin(world, case["amount"])
        blocked = {host.name for host in world.running() if world.wait_of(host)}
        world.run(seconds + AFTER)
    told = [t for t in recorder.told_events if not {t.subject, t.observer} & blocked]
    return {
        "announced": len({event.subject for event in told}),
        "early": sum(host.node.stats["declared_dead_early"] for host in world.running()),
    }


def difference(runs: Sequence[Run]) -> tuple[float, float]:
    """Return the mean increase over the baseline at equal seeds, and its standard error."""
    before, after = (
        {run.seed: run.measured["announced"] for run in select(runs, detector=which)}
        for which in (Detector.BASELINE, Detector.CURRENT)
    )
    changes = [after[seed] - before[seed] for seed in after if seed in before] or [0.0]
    return fmean(changes), pstdev(changes) / sqrt(max(len(changes) - 1, 1))


def announced(runs: Sequence[Run], which: Detector) -> float:
    """Return the members announced per ten runs."""
    return 10 * mean(select(runs, detector=which), "announced")


def read(runs: Sequence[Run]) -> Findings:
    """Compare each row with the baseline. A port that stays closed is announced by design."""
    rows: list[list[str | float]] = []
    judged: list[Run] = []
    worse = []
    for name, adversary in ADVERSARIES.items():
        for amount in adversary.amounts:
            if not (some := select(runs, adversary=name, amount=amount)):
                continue
            change, error = difference(some)
            intended = adversary.like_a_crash and amount > GRACE
            baseline = announced(some, Detector.BASELINE)
            current = announced(some, Detector.CURRENT)
            compared = "by design" if intended else f"{10 * change:+.1f} ± {10 * error:.1f}"
            rows.append([name, f"{amount:g}", baseline, current, compared])
            judged += [] if intended else some
            if change > NOISE * error and not intended:
                worse.append(f"{name}: {amount:g}")
    early = sum(run.measured["early"] for run in judged)
    before, after = (
        sum(run.measured["announced"] for run in select(judged, detector=which))
        for which in (Detector.BASELINE, Detector.CURRENT)
    )
    head = ("adversary", "amount", "baseline, per 10 runs", "current, per 10 runs", "change")
    plots = [
        plot("cuts", "a one-way cut between the halves", select(runs, adversary=HALF)),
        plot("restarts", "a restart", select(runs, adversary=RESTART)),
    ]
    no_early_verdict = Goal(
        f"no early verdict unless one port is closed for over {GRACE:g} s",
        f"{early:.0f} verdicts",
        not early,
    )
    no_row_worse = Goal(
        f"no other row exceeds the baseline by over {NOISE} standard errors",
        "; ".join(worse) or "none does",
        not worse,
    )
    conclusion = (
        f"In the rows not marked by design: {after:,.0f} announced, baseline {before:,.0f}."
    )
    return Findings(Table(head, rows), plots, [no_early_verdict, no_row_worse], [conclusion])


def plot(name: str, what: str, runs: Sequence[Run]) -> Lines:
    """Plot one adversary, with a curve for each detector."""
    amounts = sorted({run.case["amount"] for run in runs})
    curves = [
        Curve(which, [(x, announced(select(runs, amount=x), which)) for x in amounts])
        for which in Detector
        if select(runs, detector=which)
    ]
    title = f"Members of 10 announced as failed after {what}"
    note = f"n = {len(runs)} runs; equal curves cover each other"
    return Lines(name, title, "duration, s", "members per 10 runs", curves, note=note)


CASES = [
    case
    for name, adversary in ADVERSARIES.items()
    for case in grid(
        adversary=[name],
        amount=adversary.amounts,
        detector=[d.value for d in Detector if name == HALF or d is not Detector.NO_BACKOFF],
    )
]
SCENARIO = Scenario(
    name="adversaries",
    title="Pauses, cuts, restarts and lies beside the baseline",
    question="Do early verdicts announce members as failed that a suspicion alone would spare?",
    setup=(
        "Settled pools of 10 members unless stated, profile `lan`, one trouble per run. Each seed "
        "runs with the current detector and with the baseline, which has no examinations. "
        "A member counts once if anybody announces it."
    ),
    explanation=(
        "An early verdict needs a port that resets connections while the rest of the pool is well. "
        f"A restart of over {GRACE:g} s and a firewall that resets one member both look like that. "
        "In all other rows the suspicion decides. Equal seeds give equal runs until a connection "
        "is reset. They diverge from there, so those rows have a standard error. "
        "Without the back-off, accusers keep their pace during a cut and bury more members."
    ),
    sizes={
        Size.TINY: Plan([case for case in CASES if case["adversary"] in {HALF, RESTART}]),
        Size.QUICK: Plan(CASES, 5),
        Size.FULL: Plan(CASES, 30),
    },
    run=run,
    read=read,
)
