"""Time for a user event to reach 50 %, 99 % and all members, by pool size."""

from math import ceil
lazy from collections.abc import Mapping, Sequence

from gossip.config import Config
from gossip.events import UserEvent
from gossip.serf.user_events.neighbors import neighbor_count
from gossip.swim.broadcast import retransmit_limit
from gossip.swim.dissemination import KEPT_SHARE
from simulations.experiments.scenarios.support.recorder import Recorder
from simulations.experiments.scenarios.support.theory import rumor_rounds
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
lazy from simulations.reports.scenario import Case, Measured, Run

__all__ = ["SCENARIO"]

EVENTS = 3
"""Events per run, one after the other, from different members."""
APART = 2.0
LIMIT = 60.0
CONFIG = Config.lan("x")
ROUND = CONFIG.gossip_interval
SHARES = {"half": 0.5, "most": 0.99, "all": 1.0}
MODES = {True: "at once (ours)", False: "at ticks, as memberlist"}


def run(case: Case, seed: int) -> Measured:
    """Fire events in a settled pool."""
    nodes = case["nodes"]
    recorder = Recorder(UserEvent)
    world = SharedWorld(nodes, seed, watch=recorder, eager=case["eager"])
    world.run(APART)
    hosts = list(world.hosts.values())
    sums = dict.fromkeys(SHARES, 0.0)
    for number in range(EVENTS):
        recorder.forget()
        fired_at = world.now
        world.fire(hosts[number * nodes // EVENTS], "deploy", b"v%d" % number)
        world.run_until(lambda: len(recorder.told_events) == nodes, LIMIT)
        times = sorted(told.at - fired_at for told in recorder.told_events)
        for name, share in SHARES.items():
            sums[name] += times[min(int(share * nodes), nodes - 1)]
        world.run(APART)
    return {f"{name}, s": total / EVENTS for name, total in sums.items()}


def read(runs: Sequence[Run]) -> Findings:
    """Times against N, in both modes."""
    sizes = sorted({run.case["nodes"] for run in runs})
    rounds = [(n, ROUND * rumor_rounds(n, CONFIG.gossip_nodes)) for n in sizes]
    hops = [(n, Weather().latency * rumor_rounds(n, first_copies(n))) for n in sizes]
    theory = {True: hops, False: rounds}
    low, high = sizes[0], sizes[-1]
    at_ticks = [mean(select(runs, nodes=n, eager=False), "all, s") for n in (low, high)]
    at_once = mean(select(runs, nodes=high, eager=True), "all, s")
    grows, should = at_ticks[1] / at_ticks[0], rounds[-1][1] / rounds[0][1]
    goals = [
        Goal(
            f"at ticks, {high:,} members take at most what theory says",
            f"{at_ticks[1]:.2f} s, theory {rounds[-1][1]:.2f} s",
            at_ticks[1] <= rounds[-1][1],
        ),
        Goal(
            f"O(log N): from {low:,} to {high:,} members the time grows at most twice as much "
            "as the logarithm",
            f"{grows:.1f} times, the logarithm {should:.1f} times",
            grows <= 2 * should,
        ),
        Goal(
            f"sent at once, the event is with {high:,} members ten times sooner than at ticks",
            f"{1000 * at_once:.1f} ms instead of {1000 * at_ticks[1]:.0f} ms",
            at_once * 10 <= at_ticks[1],
        ),
    ]
    conclusion = (
        f"Among {high:,} members the event was everywhere after {1000 * at_once:.2f} ms when sent "
        f"at once, {beside(at_once, hops[-1][1])}; at ticks, as memberlist sends it, after "
        f"{1000 * at_ticks[1]:,.0f} ms, {beside(at_ticks[1], rounds[-1][1])}."
    )
    return Findings(_table(runs, theory), [_plot(runs, sizes, rounds, hops)], goals, [conclusion])


def _table(runs: Sequence[Run], theory: Mapping[bool, Sequence[tuple[float, float]]]) -> Table:
    return Table(
        ("members", "mode", "half, s", "99 %, s", "all, s", "theory for all, s"),
        [
            (
                n,
                label,
                *(mean(select(runs, nodes=n, eager=eager), f"{share}, s") for share in SHARES),
                expected,
            )
            for eager, label in MODES.items()
            for n, expected in theory[eager]
        ],
    )


def _plot(
    runs: Sequence[Run],
    sizes: Sequence[int],
    rounds: Sequence[tuple[float, float]],
    hops: Sequence[tuple[float, float]],
) -> Lines:
    curves = []
    for eager, label in MODES.items():
        for share in ("half", "all"):
            points = [
                (n, 1000 * mean(select(runs, nodes=n, eager=eager), f"{share}, s")) for n in sizes
            ]
            who = "half of the members" if share == "half" else "all members"
            curves.append(Curve(f"{who}, {label}", points))
    curves.append(Curve("theory, all, at ticks of 0.2 s to 3 members", in_ms(rounds), theory=True))
    curves.append(Curve("theory, all, at once: a latency per hop", in_ms(hops), theory=True))
    return Lines(
        "times",
        "How long one user event takes to reach a pool, by the size of the pool",
        "members",
        "milliseconds since the event was fired",
        curves,
        log_x=True,
        log_y=True,
    )


def in_ms(points: Sequence[tuple[float, float]]) -> list[tuple[float, float]]:
    """The same curve, in milliseconds."""
    return [(x, 1000 * y) for x, y in points]


def beside(measured: float, theory: float) -> str:
    """Describe a measured time relative to its theoretical value."""
    return f"{measured / theory:.2f} times the {1000 * theory:,.3g} ms of theory"


def first_copies(nodes: int) -> int:
    """How many copies leave at once with eager dissemination."""
    limit = retransmit_limit(CONFIG.retransmit_mult, nodes)
    return neighbor_count(limit, nodes) or limit - ceil(limit / KEPT_SHARE)


SCENARIO = Scenario(
    name="spread",
    title="One event reaches everybody",
    question=(
        "How long does a user event take to reach a pool, and how does that grow with its size?"
    ),
    setup=(
        f"Settled pools, profile `lan` (a tick every {ROUND:g} s, {CONFIG.gossip_nodes} targets), "
        f"latency 0.25 to 0.75 ms, no loss. Each run fires {EVENTS} events from different members, "
        "once with our eager dissemination and once with `eager=False`, which sends at ticks only, "
        "as memberlist does."
    ),
    explanation=(
        "Theory is infection by rounds: the informed members grow by a factor of f + 1 per round, "
        "and the last ones are found by chance: log N / log (f + 1) + ln N / f rounds. It assumes "
        "members that tick together and choose at random whom they tell. Ours tick at phases of "
        "their own, so news can make several hops in one interval, and take targets from a "
        "shuffled ring, so nobody is told twice by the same member before half of the pool was "
        "told once. Eager dissemination sends at once, so a round costs a latency instead of a "
        "tick, and f is the number of neighbors, or in a small pool three quarters of all copies. "
        "The simulated nodes take no time to handle a packet; on real machines that, and not the "
        "network, bounds it. docs/reference/performance.md has the times of real processes."
    ),
    sizes={
        Size.TINY: Plan(grid(nodes=[5, 20], eager=[True, False])),
        Size.QUICK: Plan(grid(nodes=[2000, 1000, 300, 100, 30, 10], eager=[True, False])),
        Size.FULL: Plan(grid(nodes=[5000, 2000, 1000, 300, 100, 30, 10], eager=[True, False]), 10),
    },
    run=run,
    read=read,
)
