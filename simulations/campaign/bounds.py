"""Recovery deadlines, derived from the configuration.

A correct pool meets these bounds with overwhelming probability. Each run reports the actual times.
"""

from dataclasses import dataclass
from math import ceil, log2

from gossip.swim.push_pull import push_pull_scale
from gossip.swim.suspicion import suspicion_bounds
lazy from gossip.config import Config

__all__ = ["Bounds"]

PROBE_ROUNDS = 12
"""The probability that a member goes unprobed for k periods is e^-k."""
DOUBTS = 2
"""The factor by which Lifeguard's awareness may still slow probes after faults end."""


@dataclass(frozen=True)
class Bounds:
    """Deadlines of the calm phase, seconds."""

    spread: float
    """L4, L5, L9: a broadcast reaches every member."""
    detect: float
    """L1: a dead member is failed everywhere."""
    converge: float
    """L2, L3, L8: all views agree and show every running member alive."""
    drain: float
    """L7: no broadcast is queued any more."""
    reap: float
    """L6: failed and left members are reaped."""

    @classmethod
    def of(cls, config: Config, nodes: int) -> Bounds:
        """Compute the bounds for a pool of this size."""
        _, _, longest = suspicion_bounds(config, nodes)
        rounds = config.gossip_interval * 4 * ceil(log2(nodes + 1))
        exchange = config.push_pull_interval * push_pull_scale(nodes)
        spread = 1.0 + rounds
        probe = config.probe_interval * DOUBTS
        detect = min(nodes, PROBE_ROUNDS) * probe + probe + longest + spread
        mend = 4 * config.reconnect_interval + 2 * exchange + config.tcp_timeout
        gone = max(config.reconnect_timeout, config.tombstone_timeout)
        return cls(
            spread=spread + 2 * exchange,  # push/pull repairs what gossip missed
            detect=detect,
            converge=detect + mend + config.dead_node_reclaim_time,
            drain=10 * spread,
            reap=gone + 2 * config.reap_interval + exchange,
        )
