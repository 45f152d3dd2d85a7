"""Puts entries into an agent's event log that would otherwise need other members."""

from gossip.events import UserEvent
from gossip.wire.user_event import Stamp, stamped
from tests.support import internals


async def receive_plain(agent, ltime, name, payload=b""):
    """Receive an event without a stamp by gossip, as from Serf."""
    await _receive(agent.agent.cluster, UserEvent(ltime, name, payload, coalesce=False))


async def receive_stamped(agent, ltime, name, payload, fired_at):
    """Receive the first event of a new series by gossip."""
    stamp = Stamp(ltime.to_bytes(8), 1, fired_at, "other")
    await _receive(agent.agent.cluster, stamped(ltime, name, payload, False, stamp))


async def _receive(cluster, event):
    node = cluster.node
    node.user_events.receive(event, event.encode(), None, node.enter(internals.clock(cluster)()))
    await _released(cluster)


async def miss(agent, origin, first, last):
    """Give up some events of a sender."""
    cluster = agent.agent.cluster
    node = cluster.node
    now = node.enter(internals.clock(cluster)())
    node.state.notify(node.event_log.add_notice(origin, b"\x07" * 8, first, last, now), now)
    node.stats["events_missed"] += last - first + 1
    await _released(cluster)


async def _released(cluster):
    internals.driver(cluster).wake()
    await cluster.feed.stored()
