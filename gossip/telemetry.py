"""A cluster's measurements, for metrics. Sizes are bytes, and durations are seconds."""

from dataclasses import dataclass, replace
lazy from collections import Counter

from gossip.events import MemberStatus
from gossip.swim.evidence import Path
from gossip.swim.meter import Sample
lazy from gossip.serf.node import Node
lazy from gossip.swim.meter import Meter

__all__ = ["COUNTERS", "SAMPLES", "Sample", "Telemetry", "collect"]

COUNTERS = (
    "member_join", "member_failed", "member_left", "member_update", "member_flap", "events",
    "msg_alive", "msg_suspect", "msg_dead", "degraded_probe", "degraded_timeout",
    "tcp_accept", "tcp_connect",
)  # fmt: skip
"""Named as in Serf and memberlist."""
SAMPLES = (
    "udp_sent", "udp_received", "tcp_sent", "msgs_sent", "msgs_received",
    "probe", "push_pull", "gossip", "coordinate_adjustment", "snapshot_append", "stall",
)  # fmt: skip
"""Five sizes, then durations. ``gossip`` is a turn of the driver that sent gossip."""


@dataclass(slots=True, frozen=True)
class Telemetry:
    """A copy of the measurements since the start.

    Attributes:
        counters: all of `COUNTERS`.
        samples: all of `SAMPLES`.
        members: the number in each state. Suspects do not count as alive.
        suspicions: how many ended as ``refuted``, ``failed`` and ``left``.
        accusations: refuted accusations by accuser; all but the latest 32 under the empty name.
        probes: finished probes by path.
        events: user events by name, for the first 64 names.
        queues: the broadcasts waiting in the ``intent``, ``event`` and ``query`` queues.
        stats: the counters of `gossip.Cluster.stats`, which include every refusal.
        score: the health score.
        score_lasted: seconds for which it has been above 0.
        isolated: members have failed, and no other member is alive or suspect.
    """

    counters: dict[str, int]
    samples: dict[str, Sample]
    members: dict[str, int]
    suspicions: dict[str, int]
    accusations: dict[str, int]
    probes: dict[str, int]
    events: dict[str, int]
    queues: dict[str, int]
    stats: dict[str, int]
    score: int
    score_lasted: float
    isolated: bool


def collect(
    node: Node, meter: Meter, stats: Counter[str], *, suspects: int, score_lasted: float
) -> Telemetry:
    """Combine a node's measurements with the `meter` and `stats` of its driver."""
    membership, counts = node.membership, node.members.counts
    counters, queues = membership.meter.counters, membership.dissemination
    samples = {name: Sample() for name in SAMPLES} | membership.meter.samples | meter.samples
    members = {status.name.lower(): count for status, count in counts.items() if status}
    return Telemetry(
        counters={name: counters[name] for name in COUNTERS},
        samples={name: replace(one, recent=one.recent.copy()) for name, one in samples.items()},
        members=members | {"alive": members["alive"] - suspects, "suspect": suspects},
        suspicions={end: counters[f"suspicion_{end}"] for end in ("refuted", "failed", "left")},
        accusations=dict(membership.journal.accusers.refuted),
        probes={path.value: counters[f"probe_{path}"] for path in Path},
        events=dict(membership.meter.events),
        queues={
            "intent": len(queues.intents),
            "event": len(queues.events),
            "query": len(queues.queries),
        },
        stats=dict(stats + node.stats),
        score=membership.awareness.score,
        score_lasted=score_lasted,
        isolated=counts[MemberStatus.ALIVE] <= 1 and counts[MemberStatus.FAILED] > 0,
    )
