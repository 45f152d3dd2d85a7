"""Lifeguard's experiment: slow members must not get healthy ones declared dead."""

from math import inf
from random import Random
lazy from collections.abc import Sequence

from gossip.events import MemberFailed
from simulations.experiments.scenarios.support.blocked import BlockedWorld
from simulations.experiments.scenarios.support.recorder import Recorder
from simulations.reports.scenario import (
    Dots,
    Findings,
    Goal,
    Plan,
    Scenario,
    Size,
    Table,
    grid,
    select,
)
from simulations.world import switches
from simulations.world.switches import Component
lazy from simulations.reports.scenario import Case, Measured, Run

__all__ = ["SCENARIO"]

SUSPICION_MULT = 5
"""The paper's alpha, and with it three confirmations; memberlist's default is 4."""
AFTER = 20.0
"""Seconds to keep watching after the last anomaly, for accusations still in flight."""
GOAL = 50.0
"""The paper: more than 50 times fewer false positives."""
PAPER = frozenset({Component.AWARENESS, Component.SUSPICION, Component.BUDDY})
"""What the paper calls Lifeguard."""
ALL = PAPER | {Component.LAST_WORD, Component.STALL_GUARD, Component.VERDICT_CHECK}
"""The components that this experiment compares. Our other additions always stay on."""
COMPONENTS: dict[str, frozenset[Component]] = {
    "SWIM": frozenset(),
    "LHA-Probe": frozenset({Component.AWARENESS}),
    "LHA-Suspicion": frozenset({Component.SUSPICION}),
    "Buddy System": frozenset({Component.BUDDY}),
    "Lifeguard": PAPER,
    "Lifeguard, ours": ALL,
    "SWIM, stall guard": frozenset({Component.STALL_GUARD}),
    "SWIM, last word": frozenset({Component.LAST_WORD}),
}
BLOCKED, STOPPED = "messages blocked", "process stopped"
ABOUT = {
    "SWIM": "nothing is switched on: the baseline",
    "LHA-Probe": "a member whose own probes fail doubts itself, and accuses less often",
    "LHA-Suspicion": (
        "a suspicion is long until others confirm it, so a member that hears nobody waits"
    ),
    "Buddy System": "a ping to a suspect carries the accusation, so that it can refute",
    "Lifeguard": "the three parts of the paper together",
    "Lifeguard, ours": "with the stall guard, the last word and the check of verdicts",
    "SWIM, stall guard": "a member that wakes from a stop accuses nobody",
    "SWIM, last word": "a member warns the suspect before declaring it dead",
}


FALSE = "false positives"
COLUMNS = (FALSE, "at healthy members", "slow members announced", "healthy members accused")


def run(case: Case, seed: int) -> Measured:
    """Block or pause some members repeatedly and count the failure reports."""
    recorder = Recorder(MemberFailed)
    with switches.without(ALL - COMPONENTS[case["components"]]) as settings:
        world = BlockedWorld(
            case["nodes"], seed, watch=recorder, suspicion_mult=SUSPICION_MULT, **settings
        )
        world.run(5.0)
        hosts = list(world.hosts.values())
        slow = Random(seed).sample(hosts, case["slow"])
        end = world.now + case["seconds"]
        hamper = world.block if case["how"] == BLOCKED else world.pause

        def begin() -> None:
            """All anomalies of a run begin and end together, as the paper's do."""
            if world.now < end:
                for host in slow:
                    hamper(host, case["blocked"])
                world.at(world.now + case["blocked"] + case["between"], begin)

        packets, started = world.packets_sent, world.now
        begin()
        world.run(case["seconds"] + case["blocked"] + AFTER)
    names = {host.name for host in slow}
    false = [t for t in recorder.told_events if t.subject not in names]
    return {
        "false positives": len(false),
        "at healthy members": sum(told.observer not in names for told in false),
        "slow members announced": len(recorder.told_events) - len(false),
        "healthy members accused": sum(
            host.node.stats["refuted"] for host in hosts if host.name not in names
        ),
        "packets/s": (world.packets_sent - packets) / len(hosts) / (world.now - started),
    }


def total(runs: Sequence[Run], name: str) -> float:
    """The sum over runs."""
    return sum(run.measured[name] for run in runs)


def ratio(without: float, with_it: float) -> float:
    """Return the reduction factor, or infinity if the count fell to zero."""
    return without / with_it if with_it else (inf if without else 1.0)


def fewer(times: float) -> str:
    """The ratio in words."""
    if times == inf:
        return "none is left"
    return f"{times:,.0f} times fewer" if times >= 1.5 else "about as many"


def without(runs: Sequence[Run], some: Sequence[Run]) -> list[Run]:
    """SWIM's runs in the same cases as these."""

    def key(run: Run) -> tuple[object, ...]:
        return (run.seed, *(run.case[name] for name in sorted(run.case) if name != "components"))

    wanted = {key(run) for run in some}
    return [run for run in select(runs, components="SWIM") if key(run) in wanted]


def read(runs: Sequence[Run]) -> Findings:
    """False positives by component, for both kinds of slowness."""
    kinds = [
        (how, name, some)
        for how in (BLOCKED, STOPPED)
        for name in COMPONENTS
        if (some := select(runs, how=how, components=name))
    ]
    rows: list[list[str | float]] = []
    goals = []
    for how, name, some in kinds:
        base, left = total(without(runs, some), FALSE), total(some, FALSE)
        compared = fewer(ratio(base, left)) if base and name != "SWIM" else ""
        totals = [total(some, column) for column in COLUMNS]
        packets = total(some, "packets/s") / len(some)
        rows.append([how, name, len(some), *totals, packets, compared])
        if how == BLOCKED and name.startswith("Lifeguard"):
            text = f"{name}: at least {GOAL:g} times fewer false positives than SWIM"
            found = f"{left:,.0f} instead of {base:,.0f}: {fewer(ratio(base, left))}"
            goals.append(Goal(text, found, base >= GOAL and ratio(base, left) >= GOAL))
        if how == STOPPED and name == "Lifeguard, ours":
            text = "stopped processes make no healthy member failed with everything on"
            goals.append(Goal(text, f"{left:.0f} false positives", left == 0))
    head = (
        "slowness",
        "components",
        "runs",
        *COLUMNS,
        "packets/s per member",
        "false positives beside SWIM's",
    )
    blocked = [(name, some) for how, name, some in kinds if how == BLOCKED]
    plots = _plots(runs, blocked)
    conclusions = [_conclusion(runs, how, name, some) for how, name, some in kinds]
    return Findings(Table(head, rows), plots, goals, conclusions)


def _plots(runs: Sequence[Run], blocked: Sequence[tuple[str, Sequence[Run]]]) -> list[Dots]:
    most = max(len(some) for _, some in blocked)
    alike = [(name, some) for name, some in blocked if len(some) == most]
    names = [name for name, _ in alike]
    nodes = runs[0].case["nodes"]
    lengths = sorted({run.case["blocked"] for _, some in alike for run in some})
    by_components = Dots(
        "components",
        f"How often healthy members were declared dead in a pool of {nodes} whose slow members' "
        "messages were blocked, by the parts of Lifeguard that were on",
        "false positives, summed over all members' views and all runs",
        names,
        {
            "false positives": [total(some, FALSE) for _, some in alike],
            "... of them at healthy members": [total(some, COLUMNS[1]) for _, some in alike],
        },
        f"n = {most} run{'s' * (most > 1)} for each row",
    )
    if len(lengths) < 2:
        return [by_components]
    by_length = Dots(
        "lengths",
        f"How often healthy members were declared dead in a pool of {nodes}, by how long the "
        "messages of slow members were blocked",
        "false positives, summed over all members' views",
        names,
        {
            f"blocked for {length:g} s": [
                total(select(some, blocked=length), FALSE) for _, some in alike
            ]
            for length in lengths
        },
        f"n = {most // len(lengths)} run{'s' * (most > len(lengths))} for each dot",
    )
    return [by_components, by_length]


def _conclusion(runs: Sequence[Run], how: str, name: str, some: Sequence[Run]) -> str:
    base, left = total(without(runs, some), FALSE), total(some, FALSE)
    found = (
        f"{left:,.0f} false positive{'s' * (left != 1)} in {len(some)} run{'s' * (len(some) > 1)}"
    )
    if name != "SWIM" and base:
        found += f"; SWIM in the same cases {base:,.0f}: {fewer(ratio(base, left))}"
    return f"{how.capitalize()}, {name} ({ABOUT[name]}): {found}."


def cases(
    how: str,
    components: Sequence[str],
    *,
    blocked: Sequence[float],
    slow: Sequence[int] = (16,),
    between: Sequence[float] = (0.064,),
    nodes: int = 128,
    seconds: float = 120.0,
) -> list[Case]:
    """Cases of one kind of slowness; `blocked` and `between` are the paper's D and I, seconds."""
    return grid(
        components=components,
        blocked=blocked,
        slow=slow,
        between=between,
        how=[how],
        nodes=[nodes],
        seconds=[seconds],
    )


EVERY = list(COMPONENTS)
SCENARIO = Scenario(
    name="lifeguard",
    title="Lifeguard: slow members and false positives",
    question=(
        "How many healthy members are declared dead because others are slow, and which component "
        "helps?"
    ),
    setup=(
        f"Settled pools, profile `lan` with the paper's suspicion multiplier of {SUSPICION_MULT} "
        "and three confirmations. Some members are hampered for a time, then run for a moment, "
        "again and again and all at once. *Messages blocked* is the paper's way: what they send "
        "and receive waits, their timers run. *Process stopped* is a SIGSTOP: nothing runs. A "
        "false positive is one node announcing one healthy member as failed. The table says which "
        "components were switched on."
    ),
    explanation=(
        "The paper reports more than 50 times fewer false positives with Lifeguard than with SWIM "
        "over its whole grid of anomalies. Absolute numbers cannot be compared with the paper's: "
        "memberlist waits in the middle of a probe when its messages are blocked, while our timers "
        "run on, and a blocked member goes on probing into the void and accuses one member after "
        "the other; that is harder on the healthy. An accusation that does not outlive the anomaly "
        "is refuted. With anomalies longer than a suspicion a blocked member declares deaths, and "
        "as all members are let go at once, their verdicts can reach the healthy before the "
        "refutations do. A process that is stopped as a whole is a different matter: its timers do "
        "not run either, so it has at most one probe in flight when it wakes, and reads the answer "
        "that waits in its kernel. "
        "That a slow member itself is announced as failed is right: it does not answer."
    ),
    sizes={
        Size.TINY: Plan(
            cases(BLOCKED, ["SWIM", "Lifeguard"], blocked=[8.192], slow=[3], nodes=16, seconds=10.0)
        ),
        Size.QUICK: Plan(
            [
                *cases(BLOCKED, EVERY[:6], blocked=[32.768, 8.192], seconds=40.0),
                *cases(BLOCKED, EVERY[6:], blocked=[8.192], seconds=40.0),
                *cases(
                    STOPPED,
                    ["SWIM", "SWIM, stall guard", "Lifeguard", "Lifeguard, ours"],
                    blocked=[8.192],
                    seconds=40.0,
                ),
            ]
        ),
        Size.FULL: Plan(
            [
                case
                for how in (BLOCKED, STOPPED)
                for case in cases(
                    how,
                    EVERY,
                    blocked=[32.768, 8.192, 2.048, 0.128],
                    slow=[32, 8, 1],
                    between=[0.001, 0.256, 16.384],
                )
            ]
        ),
    },
    run=run,
    read=read,
)
