"""The traffic of an idle member as a function of pool size."""

lazy from collections.abc import Sequence

from gossip.config import Config
from gossip.swim.push_pull import push_pull_scale
from simulations.experiments.scenarios.support.recorder import Recorder
from simulations.experiments.scenarios.support.theory import push_pull_bytes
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

CONFIG = Config.lan("x")
PACKETS = 2 / CONFIG.probe_interval
"""Each member sends one ping and one ack per period."""


def run(case: Case, seed: int) -> Measured:
    """Idle for one interval of push/pulls."""
    nodes = case["nodes"]
    recorder = Recorder()
    world = SharedWorld(nodes, seed, watch=recorder)
    world.run(2.0)
    packets, sent, streams = world.packets_sent, world.bytes_sent, recorder.stream_bytes
    opened = world.streams_opened
    seconds = CONFIG.push_pull_interval * push_pull_scale(nodes)
    world.run(seconds)
    over_tcp = recorder.stream_bytes - streams
    member_seconds = nodes * seconds
    opened = world.streams_opened - opened
    return {
        "packets/s": (world.packets_sent - packets) / member_seconds,
        "UDP B/s": (world.bytes_sent - sent - over_tcp) / member_seconds,
        "TCP B/s": over_tcp / member_seconds,
        "state, B": over_tcp / (2 * opened * nodes) if opened else 0.0,
        "idle, s": seconds,
    }


def read(runs: Sequence[Run]) -> Findings:
    """Traffic per member against N."""
    sizes = sorted({run.case["nodes"] for run in runs})

    def of(name: str) -> list[tuple[float, float]]:
        return [(n, mean(select(runs, nodes=n), name)) for n in sizes]

    state = mean(select(runs, nodes=sizes[-1]), "state, B")
    exchanges = [(n, push_pull_bytes(n, state, CONFIG.push_pull_interval)) for n in sizes]
    even = [(sizes[0], PACKETS), (sizes[-1], PACKETS)]
    packets = Lines(
        "packets",
        "How many packets an idle member sends, by the size of its pool",
        "members",
        "packets per second",
        [
            Curve("measured", of("packets/s")),
            Curve("theory: a ping and an ack per period", even, theory=True),
        ],
        log_x=True,
    )
    traffic = Lines(
        "bytes",
        "How many bytes an idle member sends, by the size of its pool",
        "members",
        "bytes per second",
        [
            Curve("UDP: probes and coordinates", of("UDP B/s")),
            Curve("TCP: push/pull", of("TCP B/s")),
            Curve("theory, push/pull: 2 N states per stretched interval", exchanges, theory=True),
        ],
        log_x=True,
        log_y=True,
    )
    conclusions = [_conclusion(runs, n) for n in sizes if n in {sizes[0], sizes[-1]}]
    return Findings(_table(runs, exchanges), [packets, traffic], _goals(runs, sizes), conclusions)


def _table(runs: Sequence[Run], exchanges: Sequence[tuple[float, float]]) -> Table:
    rates = ("packets/s", "UDP B/s", "TCP B/s")
    rows = []
    for n, expected in exchanges:
        some = select(runs, nodes=n)
        rows.append((n, *(mean(some, name) for name in rates), expected, mean(some, "state, B")))
    return Table(("members", *rates, "TCP B/s in theory", "B per member in a state"), rows)


def _goals(runs: Sequence[Run], sizes: Sequence[int]) -> list[Goal]:
    packets = [mean(select(runs, nodes=n), "packets/s") for n in sizes]
    largest, spread = sizes[-1], max(packets) / min(packets) - 1
    over_tcp = mean(select(runs, nodes=largest), "TCP B/s")
    return [
        Goal(
            "an idle member sends 2 packets per period, whatever the size of its pool",
            f"{min(packets):.3f} to {max(packets):.3f}",
            max(packets) <= 1.05 * PACKETS,
        ),
        Goal(
            "... so the load differs by at most 5 % between sizes",
            f"{100 * spread:.1f} %",
            spread <= 0.05,
        ),
        Goal(
            f"push/pull costs an idle member of {largest:,} at most 2 kB/s",
            f"{over_tcp:.0f} B/s",
            over_tcp <= 2000,
        ),
    ]


def _conclusion(runs: Sequence[Run], nodes: int) -> str:
    some = select(runs, nodes=nodes)
    return (
        f"An idle member of {nodes:,} sent {mean(some, 'packets/s'):.2f} packets per second: "
        f"{mean(some, 'UDP B/s'):,.0f} B/s over UDP, and {mean(some, 'TCP B/s'):,.0f} B/s over TCP."
    )


SCENARIO = Scenario(
    name="load",
    title="Messages and bandwidth per member",
    question=(
        "What does membership cost one member while nothing happens, and does that depend on N?"
    ),
    setup=(
        "Settled pools, profile `lan`, no loss, watched for one interval of push/pulls "
        f"({CONFIG.push_pull_interval:g} s, stretched by memberlist's rule above 32 members). "
        "Bytes are payload, without the headers of UDP, TCP and IP."
    ),
    explanation=(
        "SWIM's main promise is that the load of a member is a constant, however large the pool. "
        "Memberlist adds a full exchange of states over TCP, "
        "which is linear in N and is what mends whatever gossip missed. Its interval grows by one "
        "step with every doubling, so the cost per second grows as N / log N. "
        "About 100 bytes of each ack are the network coordinate."
    ),
    sizes={
        Size.TINY: Plan(grid(nodes=[5, 40])),
        Size.QUICK: Plan(grid(nodes=[1000, 300, 100, 30, 10])),
        Size.FULL: Plan(grid(nodes=[5000, 2000, 1000, 300, 100, 30, 10]), 3),
    },
    run=run,
    read=read,
)
