"""Time to recover after a pool is split into two halves."""

from itertools import product
from random import Random
from statistics import median
lazy from collections.abc import Sequence

from gossip.config import Config
from gossip.events import MemberStatus
from simulations.experiments.scenarios.support.theory import earliest_of, rumor_rounds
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

__all__ = ["SCENARIO"]

LIMIT = 300.0
LOOK_EVERY = 0.02
CONFIG = Config.lan("x")
INTERVAL = CONFIG.reconnect_interval
BRIEF, SHORT, LONG = 3, 30, 40
"""Partition lengths in seconds.

Up to BRIEF, no member is declared dead. Below SHORT, dead members still receive gossip. From LONG,
they no longer do.
"""
STARTED = {False: "one after the other", True: "all at once"}


def run(case: Case, seed: int) -> Measured:
    """Cut a pool in two, mend it, and wait for complete views."""
    nodes = case["nodes"]
    world = World(seed)
    rng = Random(f"{seed} {case}")
    start = world.now

    def begin(number: int) -> None:
        host = world.add(f"node-{number:03}")
        host.keep_events = False
        if number:
            world.join(host, world.hosts["node-000"])

    for number in range(nodes):
        phase = 0.0 if case["at once"] or not number else INTERVAL * rng.random()
        world.at(start + phase, begin, number)
    world.run(INTERVAL)
    hosts = list(world.hosts.values())
    counts = [host.node.members.counts for host in hosts]

    def all_see_all() -> bool:
        return all(count[MemberStatus.ALIVE] == nodes for count in counts)

    world.run_until(all_see_all, LIMIT, every=LOOK_EVERY)
    world.run(rng.random() * INTERVAL)
    world.network.partition("halves", [{host.name for host in hosts[: nodes // 2]}])
    world.run(case["seconds"])
    lost = sum(nodes - count[MemberStatus.ALIVE] for count in counts)
    world.network.mend()
    healed_at = world.now
    merged = nodes // 2 + 1

    def one_sees_all() -> bool:
        return any(count[MemberStatus.ALIVE] > merged for count in counts)

    world.run_until(one_sees_all, LIMIT, every=LOOK_EVERY)
    contact = world.now - healed_at
    world.run_until(all_see_all, LIMIT, every=LOOK_EVERY)
    return {
        "lost views": lost / nodes**2,
        "contact, s": contact,
        "healed, s": world.now - healed_at,
    }


def read(runs: Sequence[Run]) -> Findings:
    """Times until healed, against the length of the partition and N."""
    sizes = sorted({run.case["nodes"] for run in runs})
    lengths = sorted({run.case["seconds"] for run in runs})
    kinds = [once for once in STARTED if select(runs, **{"at once": once})]
    return Findings(
        _table(runs, kinds, sizes, lengths),
        _plots(runs, kinds, sizes, lengths),
        _goals(runs),
        [_conclusion(runs, seconds) for seconds in lengths],
    )


def _table(
    runs: Sequence[Run], kinds: Sequence[bool], sizes: Sequence[int], lengths: Sequence[float]
) -> Table:
    head = (
        "members",
        "started",
        "partition, s",
        "views lost, %",
        "first contact, s",
        "one pool again, s",
    )
    rows = []
    for once, n, s in product(kinds, sizes, lengths):
        some = select(runs, nodes=n, seconds=s, **{"at once": once})
        lost = 100 * mean(some, "lost views")
        rows.append((n, STARTED[once], s, lost, mean(some, "contact, s"), mean(some, "healed, s")))
    return Table(head, rows)


def _plots(
    runs: Sequence[Run], kinds: Sequence[bool], sizes: Sequence[int], lengths: Sequence[float]
) -> list[Lines]:
    long = [s for s in lengths if s >= LONG] or lengths
    spread = {n: CONFIG.gossip_interval * rumor_rounds(n, CONFIG.gossip_nodes) for n in sizes}

    def healed(nodes: int, seconds: float, *, once: bool) -> float:
        return mean(select(runs, nodes=nodes, seconds=seconds, **{"at once": once}), "healed, s")

    by_length = [
        Curve(
            f"{n} members, started {STARTED[once]}", [(s, healed(n, s, once=once)) for s in lengths]
        )
        for once in kinds
        for n in sizes
    ]
    by_size = [
        Curve(
            f"started {STARTED[once]}",
            [(n, sum(healed(n, s, once=once) for s in long) / len(long)) for n in sizes],
        )
        for once in kinds
    ]
    first_timer = [(n, earliest_of(n, INTERVAL) + spread[n]) for n in sizes]
    one_timer = [(n, earliest_of(1, INTERVAL) + spread[n]) for n in sizes]
    theory = [
        Curve("theory: the first of N timers, then news at ticks", first_timer, theory=True),
        Curve("theory: one timer, then news at ticks", one_timer, theory=True),
    ]
    return [
        Lines(
            "lengths",
            "How soon a pool that was cut into halves is one again, by the length of the cut",
            "length of the cut, seconds",
            "seconds until the pool is one again",
            by_length,
            log_x=True,
        ),
        Lines(
            "sizes",
            f"How soon a pool that was cut into halves for {long[0]:g} s or more is one again, "
            "by its size",
            "members",
            "seconds until the pool is one again",
            [*by_size, *theory],
            log_x=True,
        ),
    ]


def _goals(runs: Sequence[Run]) -> list[Goal]:
    short, long_ones = (
        [
            run.measured["healed, s"]
            for run in runs
            if (run.case["seconds"] < SHORT) is is_short and run.case["seconds"] > BRIEF
        ]
        for is_short in (True, False)
    )
    brief = [run.measured for run in runs if run.case["seconds"] <= BRIEF]
    goals = [
        Goal(
            f"a partition of {BRIEF:g} s loses nobody",
            f"{100 * max(m['lost views'] for m in brief):.1f} % of the views",
            all(m["lost views"] == 0 for m in brief),
        ),
    ]
    if short:
        text = f"cut for less than {SHORT:g} s, every pool is one again within 10 s"
        goals.append(Goal(text, f"{max(short):.1f} s at most", max(short) <= 10.0))
    if long_ones:
        text = f"cut for {SHORT:g} s or longer, half are one again within 35 s, all within 75 s"
        found = f"{median(long_ones):.1f} s, {max(long_ones):.1f} s at most"
        goals.append(Goal(text, found, median(long_ones) <= 35.0 and max(long_ones) <= 75.0))
    return goals


def _conclusion(runs: Sequence[Run], seconds: float) -> str:
    some = select(runs, seconds=seconds)
    times = [run.measured["healed, s"] for run in some]
    lost = 100 * mean(some, "lost views")
    return (
        f"After a cut of {seconds:g} s a pool was one again after {median(times):.2f} s "
        f"(median of {len(times)}; slowest {max(times):.2f} s); "
        f"the halves had lost {lost:.0f} % of all views."
    )


SCENARIO = Scenario(
    name="partition",
    title="Partition and heal",
    question=(
        "After two halves of a pool could not reach each other for a while, how soon are they one?"
    ),
    setup=(
        "Pools, profile `lan`, whose members start at random times within half a minute, or all at "
        "once. "
        "Nothing passes between the halves for a time, then everything does. "
        f"Every {INTERVAL:g} s a node tries to reach a failed member, one of them at random."
    ),
    explanation=(
        "While a partition is shorter than a suspicion, nobody is declared dead: the accused "
        "refute as soon as they can hear. Once the halves have declared each other dead they do "
        "not probe each other any more. For the half minute after a death the pool keeps gossiping "
        "to the dead members, about twice per second, so that after a short cut they can refute at "
        "once, where memberlist waits for a reconnect. After a longer one the first reconnect "
        "merges the halves. What follows is the spread of N refutations. The reconnects of N "
        "members are due at times of their own, whether they started together or not (Serf's are "
        "due together where nodes were), so the first is expected after 30 / (N + 1) s: the larger "
        "the pool, the sooner."
    ),
    sizes={
        Size.TINY: Plan(grid(nodes=[8], seconds=[3, 40], **{"at once": [False]})),
        Size.QUICK: Plan(
            grid(nodes=[40, 20, 10], seconds=[3, 10, 20, 60], **{"at once": [False, True]}), 3
        ),
        Size.FULL: Plan(
            grid(
                nodes=[300, 100, 30, 10],
                seconds=[3, 10, 20, 40, 90, 300, 1800],
                **{"at once": [False, True]},
            ),
            30,
        ),
    },
    run=run,
    read=read,
)
