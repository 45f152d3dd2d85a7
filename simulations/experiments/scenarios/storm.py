"""Delivery ratio, latency and queue depth at rising event rates."""

lazy from collections.abc import Sequence

from gossip.config import Config
from gossip.events import UserEvent
from gossip.swim.broadcast import MESSAGE_OVERHEAD, retransmit_limit
from gossip.wire.serf import UserEvent as UserEventMessage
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
from simulations.world.shared import SharedWorld
lazy from simulations.reports.scenario import Case, Measured, Run

__all__ = ["SCENARIO"]

FIRING = 5
PAYLOAD = 40
SAMPLE = 0.05
DRAIN = 35.0
"""Longer than an interval of push/pulls, which bring what gossip missed."""
CONFIG = Config.lan("x")


def run(case: Case, seed: int) -> Measured:
    """Fire at a rate from a few members, and watch queues and arrivals."""
    nodes, rate, seconds = case["nodes"], case["rate"], case["seconds"]
    recorder = Recorder(UserEvent)
    world = SharedWorld(nodes, seed, watch=recorder)
    world.run(2.0)
    hosts = list(world.hosts.values())
    fired: dict[bytes, float] = {}

    def fire(number: int) -> None:
        payload = (b"%d" % number).ljust(PAYLOAD, b".")
        world.fire(hosts[number % FIRING], "storm", payload)
        fired[payload] = world.now

    start, packets = world.now, world.packets_sent
    for number in range(round(rate * seconds)):
        world.at(start + number / rate, fire, number)
    deepest = 0
    while world.now < start + seconds + DRAIN:
        world.run(SAMPLE)
        queues = (len(host.node.membership.dissemination) for host in hosts)
        deepest = max(deepest, *queues)
        if world.now - start <= seconds:
            sent = world.packets_sent - packets
    delays = sorted(told.at - fired[told.payload] for told in recorder.told_events)
    failures = sum(host.node.stats["declared_dead"] for host in hosts)
    return {
        "fired": len(fired),
        "delivered": len(delays) / (len(fired) * nodes),
        "median, s": delays[len(delays) // 2],
        "99 %, s": delays[int(0.99 * len(delays))],
        "deepest": deepest,
        "packets/s": sent / (nodes * seconds),
        "declared dead": failures,
    }


def capacity(nodes: int) -> float:
    """Return the events per second that memberlist's gossip and probe packets can carry."""
    message = UserEventMessage(1, "storm", bytes(PAYLOAD), coalesce=True).encode()
    size = len(message) + 4 + MESSAGE_OVERHEAD
    packets = CONFIG.gossip_nodes / CONFIG.gossip_interval + 2 / CONFIG.probe_interval
    return (
        packets * (CONFIG.udp_buffer_size // size) / retransmit_limit(CONFIG.retransmit_mult, nodes)
    )


def read(runs: Sequence[Run]) -> Findings:
    """Tabulate and plot the measurements against the rate."""
    rates = sorted({run.case["rate"] for run in runs})
    nodes = runs[0].case["nodes"]
    return Findings(
        _table(runs, rates),
        _plots(runs, rates, nodes),
        _goals(runs),
        _conclusions(runs, rates, nodes),
    )


def _by_rate(
    runs: Sequence[Run], rates: Sequence[float], name: str, factor: float = 1.0
) -> list[tuple[float, float]]:
    return [(rate, factor * mean(select(runs, rate=rate), name)) for rate in rates]


def _table(runs: Sequence[Run], rates: Sequence[float]) -> Table:
    head = (
        "events/s",
        "fired",
        "delivered, %",
        "median, ms",
        "99 %, ms",
        "longest queue",
        "packets/s per member",
    )

    def row(rate: float) -> tuple[float, ...]:
        some = select(runs, rate=rate)
        return (
            rate,
            mean(some, "fired"),
            100 * mean(some, "delivered"),
            1000 * mean(some, "median, s"),
            1000 * mean(some, "99 %, s"),
            mean(some, "deepest"),
            mean(some, "packets/s"),
        )

    return Table(head, [row(rate) for rate in rates])


def _plots(runs: Sequence[Run], rates: Sequence[float], nodes: int) -> list[Lines]:
    most = capacity(nodes)
    base = CONFIG.gossip_nodes / CONFIG.gossip_interval + 2 / CONFIG.probe_interval
    medians = _by_rate(runs, rates, "median, s", 1000)
    late = _by_rate(runs, rates, "99 %, s", 1000)
    wall = [(most, min(y for _, y in medians)), (most, max(y for _, y in late))]
    ceiling = [(rates[0], base), (rates[-1], base)]
    delays = Lines(
        "delays",
        f"How late user events arrive in a pool of {nodes}, by events fired per second",
        "events fired per second",
        "milliseconds from fired to delivered",
        [
            Curve("median", medians),
            Curve("99 %", late),
            Curve("what memberlist's packets carry at most", wall, theory=True),
        ],
        log_x=True,
        log_y=True,
    )
    queues = Lines(
        "queues",
        f"Queues and packets of a member in a pool of {nodes}, by events fired per second",
        "events fired per second",
        "broadcasts; packets per second",
        [
            Curve("longest queue of any member, broadcasts", _by_rate(runs, rates, "deepest")),
            Curve("packets per second and member", _by_rate(runs, rates, "packets/s")),
            Curve("memberlist's most: 3 per tick and probes", ceiling, theory=True),
        ],
        log_x=True,
        log_y=True,
    )
    return [delays, queues]


def _goals(runs: Sequence[Run]) -> list[Goal]:
    kept = [run for run in runs if run.case["rate"] <= 500]
    highest_rate = max(run.case["rate"] for run in kept)
    delivered = [run.measured["delivered"] for run in kept]
    deepest = max(run.measured["deepest"] for run in runs)
    deaths = sum(run.measured["declared dead"] for run in runs)
    return [
        Goal(
            f"up to {highest_rate:g} events/s, everybody gets every event",
            f"{100 * min(delivered):.2f} %",
            all(share == 1 for share in delivered),
        ),
        Goal(
            f"no queue grows beyond its bound of {CONFIG.max_queue_depth:,}",
            f"{deepest:,.0f}",
            deepest <= CONFIG.max_queue_depth,
        ),
        Goal("nobody is declared dead for it", f"{deaths:.0f}", deaths == 0),
    ]


def _conclusions(runs: Sequence[Run], rates: Sequence[float], nodes: int) -> list[str]:
    medians = _by_rate(runs, rates, "median, s", 1000)
    late = _by_rate(runs, rates, "99 %, s", 1000)
    worst_rate, _ = max(late, key=lambda point: point[1])
    delivered = mean(select(runs, rate=rates[-1]), "delivered")
    delays = (
        f"At {rates[0]:g} events/s an event took {medians[0][1]:.3g} ms (median), "
        f"at {rates[-1]:g}/s {medians[-1][1]:.3g} ms; "
        f"delays of the slowest percent were highest at {worst_rate:g}/s."
    )
    throughput = (
        f"Memberlist's packets would carry at most {capacity(nodes):,.0f} events/s in this pool; "
        f"{100 * delivered:.2f} % were delivered at {rates[-1]:g}/s."
    )
    return [delays, throughput]


SCENARIO = Scenario(
    name="storm",
    title="Event storm and queue depth",
    question="How many user events per second does a pool carry, and what becomes of its queues?",
    setup=(
        f"A settled pool, profile `lan`; {FIRING} members fire events of {PAYLOAD} bytes payload "
        f"at an even rate. Queues are looked at every {1000 * SAMPLE:g} ms; {DRAIN:g} s are left "
        "to deliver the rest."
    ),
    explanation=(
        "The dashed wall is what memberlist's packets carry when they are full of events: three "
        "per tick besides the probes. Beyond it memberlist's queue grows until receivers find the "
        "oldest events too old for their ring of 512. Here a backlog raises the rate of packets up "
        "to 32 times. The first copies of an event leave at once; but each of those is a packet, "
        "and a token bucket keeps their rate to memberlist's. When tokens run short fewer copies "
        "leave at once, so that every event's first ones can. Tokens saved in quiet times let a "
        "few packets more than memberlist's most pass in a short run. A long queue is not a late "
        "event: a broadcast is queued until its last copy is sent, and the last quarter of copies "
        "waits for ticks on purpose. At the highest rates Serf's ring bounds everything: a member "
        "more than 512 Lamport times behind misses events, by protocol. Here nobody waits; a "
        "`Cluster` paces its events so that the ring is never overrun."
    ),
    sizes={
        Size.TINY: Plan(grid(nodes=[8], rate=[20, 100], seconds=[1])),
        Size.QUICK: Plan(
            [
                *grid(nodes=[30], rate=[1000, 500, 200], seconds=[4]),
                *grid(nodes=[30], rate=[100, 50, 20, 5, 2], seconds=[15]),
            ]
        ),
        Size.FULL: Plan(
            grid(nodes=[30], rate=[2000, 1000, 500, 200, 100, 50, 20, 5, 2], seconds=[20]), 5
        ),
    },
    run=run,
    read=read,
)
