"""A join storm: all members of a pool start at once and join through the same three seeds."""

lazy from collections.abc import Sequence

from gossip.config import Config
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
from simulations.world.world import World
lazy from simulations.reports.scenario import Case, Measured, Run

__all__ = ["SCENARIO"]

SEEDS = 3
START_WITHIN = 0.1
"""All processes start within this many seconds."""
SHARE = 0.99
LIMIT = 120.0
LOOK_EVERY = 0.02
CONFIG = Config.lan("x")


def run(case: Case, seed: int) -> Measured:
    """Start and join everybody, then wait for complete views."""
    nodes = case["nodes"]
    world = World(seed)
    start = world.now

    def begin(number: int) -> None:
        host = world.add(f"node-{number:05}")
        host.keep_events = False
        if number:
            world.join(host, *list(world.hosts.values())[: min(SEEDS, number)])

    for number in range(nodes):
        world.at(start + START_WITHIN * number / nodes, begin, number)
    world.run(START_WITHIN)
    hosts = list(world.hosts.values())
    views = SHARE * nodes * nodes
    tables = [host.node.membership.table for host in hosts]
    world.run_until(lambda: sum(table.alive for table in tables) >= views, LIMIT, every=LOOK_EVERY)
    most = world.now - start
    world.run_until(lambda: all(table.alive == nodes for table in tables), LIMIT, every=LOOK_EVERY)
    return {
        "most, s": most,
        "all, s": world.now - start,
        "packets": world.packets_sent / nodes,
        "kB": world.bytes_sent / nodes / 1000,
    }


def read(runs: Sequence[Run]) -> Findings:
    """Times and traffic against N."""
    sizes = sorted({run.case["nodes"] for run in runs})

    def of(name: str) -> list[tuple[float, float]]:
        return [(n, mean(select(runs, nodes=n), name)) for n in sizes]

    theory = [(n, CONFIG.gossip_interval * rumor_rounds(n, CONFIG.gossip_nodes)) for n in sizes]
    high, slowest = of("all, s")[-1]
    # The lower bound is one message of about 100 B for each of the N members.
    least = [(n, n * 0.1) for n in sizes]
    times = Lines(
        "times",
        "How soon all members know each other when a pool starts at once, by its size",
        "members",
        "seconds since the first start",
        [
            Curve("99 % of all views", of("most, s")),
            Curve("every view", of("all, s")),
            Curve("theory: one piece of news at ticks", theory, theory=True),
        ],
        log_x=True,
        log_y=True,
    )
    traffic = Lines(
        "traffic",
        "What each member sends when a pool starts at once, by its size",
        "members",
        "kB sent per member",
        [
            Curve("measured", of("kB")),
            Curve("least: each hears of each once, 100 B", least, theory=True),
        ],
        log_x=True,
        log_y=True,
    )
    goal = Goal(
        f"{high:,} members that start within {START_WITHIN:g} s all know each other in 10 s",
        f"{slowest:.2f} s",
        slowest <= 10.0,
    )
    most = of("most, s")[-1][1]
    sent = of("kB")[-1][1]
    conclusion = (
        f"Among {high:,} members 99 % of all views were there after {most:.2f} s, and the last one "
        f"after {slowest:.2f} s; each member sent {sent:,.0f} kB, and hearing of each member once "
        f"takes {least[-1][1]:,.3g} kB."
    )
    return Findings(_table(runs, theory), [times, traffic], [goal], [conclusion])


def _table(runs: Sequence[Run], theory: Sequence[tuple[float, float]]) -> Table:
    head = (
        "members",
        "99 % of all views, s",
        "every view, s",
        "one piece of news in theory, s",
        "packets per member",
        "kB per member",
    )
    rows = []
    for n, expected in theory:
        some = select(runs, nodes=n)
        times = mean(some, "most, s"), mean(some, "all, s")
        rows.append((n, *times, expected, mean(some, "packets"), mean(some, "kB")))
    return Table(head, rows)


SCENARIO = Scenario(
    name="joins",
    title="A join storm",
    question="How long until everybody knows everybody when a whole pool starts at once?",
    setup=(
        f"Members start within {START_WITHIN:g} s, each joins through the first {SEEDS}, profile "
        "`lan`, no loss. "
        "A view is one member as seen by one node; N members have N² of them."
    ),
    explanation=(
        "The theory curve is one piece of news at memberlist's ticks. Here each of N members is "
        "news at the same time, and every node must learn of each, so the traffic per member "
        "cannot grow slower than N; the dashed line in the second plot is that lower bound. A "
        "backlog raises the rate at which a node sends, so time need not grow as traffic does. "
        "Gossip may miss the last views, which the second push/pull brings that every joined node "
        "does within half a second. The simulator gives every node a CPU of its own that takes no "
        "time, so in small pools it shows the protocol alone."
    ),
    sizes={
        Size.TINY: Plan(grid(nodes=[5, 12])),
        Size.QUICK: Plan(grid(nodes=[300, 100, 30, 10])),
        Size.FULL: Plan(grid(nodes=[2000, 1000, 300, 100, 30, 10]), 3),
    },
    run=run,
    read=read,
)
