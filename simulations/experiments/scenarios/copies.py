"""Packets and delays of user events, with copies to neighbors and with Serf's full number."""

from math import ceil
from random import Random
from unittest.mock import patch
lazy from collections.abc import Sequence

from gossip.events import UserEvent
from gossip.serf.user_events import neighbors
from gossip.serf.user_events.neighbors import neighbor_count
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
    mean,
    select,
)
from simulations.world.shared import SharedWorld
lazy from simulations.reports.scenario import Case, Measured, Run

__all__ = ["SCENARIO"]

FULL, OURS, FEWER = RULES = "full number", "neighbors", "one neighbor fewer"
LONE, STREAM = 1, 50
"""Events per second."""
LATE = 0.01
"""Seconds from which a delivery has waited for a tick or a pull."""
LIMIT = 60.0
PACKETS, P99 = 0.8, 1.2
"""Goals, as ratios to the full number."""
MORE_LATE = 0.5
"""Goal for lone events at `HEAVY` loss, in percentage points. Up to 1 % of them are late with
either rule, so their 99th percentile jumps between 2 and 300 ms with the seed."""
HEAVY = 0.3


def run(case: Case, seed: int) -> Measured:
    """Fire events in a settled pool, until there are enough deliveries for a 99th percentile."""

    def count(limit: int, members: int) -> int:
        ours = neighbor_count(limit, members)
        return {FULL: 0, OURS: ours, FEWER: max(ours - 1, 0)}[case["rule"]]

    nodes, recorder, dice = case["nodes"], Recorder(UserEvent), Random(seed)
    world = SharedWorld(nodes, seed, watch=recorder)
    world.network.cut("loss", lambda _a, _b: dice.random() < case["loss"], udp_only=True)
    hosts, fired = world.running(), {}
    meters = [host.node.membership.meter for host in hosts]
    for meter in meters:
        meter.enabled = True
    with patch.object(neighbors, "neighbor_count", count):
        world.run(1.0)
        for number in range(ceil(case["deliveries"] / nodes)):
            sender = hosts[0] if case["rate"] == STREAM else dice.choice(hosts)
            fired[str(number)] = sender.name, world.now
            world.fire(sender, str(number))
            world.run(1 / case["rate"])
        world.run_until(lambda: len(recorder.told_events) == nodes * len(fired), LIMIT)
    delays = sorted(
        told.at - fired[told.subject][1]
        for told in recorder.told_events
        if told.observer != fired[told.subject][0]
    )
    return {
        "packets": sum(meter.counters["gossip_packets"] for meter in meters) / nodes / len(fired),
        "p99, s": delays[int(0.99 * len(delays))],
        "late, %": 100 * sum(delay >= LATE for delay in delays) / len(delays),
        "slowest, s": delays[-1],
    }


def read(runs: Sequence[Run]) -> Findings:
    """Each rule beside the full number."""
    rows: list[tuple[str | float, ...]] = []
    goals, labels = [], []
    packets: dict[str, list[float]] = {FULL: [], OURS: []}
    columns = tuple(runs[0].measured)
    for rate, nodes, loss in sorted(
        {(r.case["rate"], r.case["nodes"], r.case["loss"]) for r in runs}
    ):
        label = f"{nodes:,} members, {rate}/s, {100 * loss:g} % loss"
        found = {rule: select(runs, rate=rate, nodes=nodes, loss=loss, rule=rule) for rule in RULES}
        rows += [
            (label, rule, *(mean(some, column) for column in columns))
            for rule, some in found.items()
            if some
        ]
        labels.append(label)
        for rule, values in packets.items():
            values.append(mean(found[rule], "packets"))
        if rate == LONE and loss == HEAVY:
            ours, full = (mean(found[rule], "late, %") for rule in (OURS, FULL))
            text = f"{label}: at most {MORE_LATE:g} points more deliveries are late"
            goals.append(Goal(text, f"{ours:.2f} % and {full:.2f} %", ours <= full + MORE_LATE))
            continue
        bounds = {"p99, s": P99} | ({"packets": PACKETS} if rate == LONE and not loss else {})
        for column, most in bounds.items():
            ratio = mean(found[OURS], column) / mean(found[FULL], column)
            text = f"{label}: {column.removesuffix(', s')} at most {most:g} times the full number's"
            goals.append(Goal(text, f"{ratio:.2f} times", ratio <= most))
    plot = Dots("packets", "Gossip packets per event and member", "packets", labels, packets)
    return Findings(Table(("pool", "rule", *columns), rows), [plot], goals)


def cases(nodes: Sequence[int], deliveries: int) -> list[Case]:
    """Lone events in pools of these sizes, and a stream among ten members."""
    both: dict[str, list[object]] = {"deliveries": [deliveries], "rule": [FULL, OURS]}
    return [
        *grid(nodes=nodes, rate=[LONE], loss=[0.0, 0.1], **both),
        *grid(nodes=nodes, rate=[LONE], loss=[HEAVY], deliveries=[deliveries], rule=RULES),
        *grid(nodes=[10], rate=[STREAM], loss=[0.1, HEAVY], **both),
    ]


SCENARIO = Scenario(
    name="copies",
    title="Fewer copies of an event",
    question="How few copies of a user event keep 99 % of its deliveries as fast as Serf's number?",
    setup=(
        "Settled pools, profile `lan`, latency 0.25 to 0.75 ms, loss of UDP only. Lone events come "
        "from random members, and a stream from one. A run ends when every member has every event."
    ),
    explanation=(
        "A member that gets no copy waits for a pull, which takes seconds after a lone event. So "
        "the 99th percentile holds only while fewer than 1 % get none. With k random targets and "
        "the loss p, that share is about exp(-k (1 - p)). With k neighbors it is about p to the "
        "power of k: 0.2 % for five at 30 % loss, and 0.8 % for four. A stream is batched in the "
        "queue, where the limit on packets per second decides."
    ),
    sizes={
        Size.TINY: Plan(grid(nodes=[12], rate=[LONE], loss=[0.0], deliveries=[600], rule=RULES)),
        Size.QUICK: Plan(cases([1000, 100, 99, 30, 12, 10], 5000)),
        Size.FULL: Plan(cases([1000, 100, 99, 30, 12, 10], 20_000), 3),
    },
    run=run,
    read=read,
)
