"""Puts entries into an agent's event log that would otherwise need other members."""

from gossip.events import UserEvent
from tests.support import internals


async def receive_plain(agent, ltime, name, payload=b""):
    """Receive an event without a stamp by gossip, as from Serf."""
    cluster = agent.agent.cluster
    event, node = UserEvent(ltime, name, payload, coalesce=False), cluster.node
    node.user_events.receive(event, event.encode(), None, node.enter(internals.clock(cluster)()))
    await _released(cluster)


async def miss(agent, origin, first, last):
    """Give up some events of a sender."""
    cluster = agent.agent.cluster
    node = cluster.node
    now = node.enter(internals.clock(cluster)())
    node.notify(node.event_log.add_notice(origin, b"\x07" * 8, first, last, now), now)
    node.stats["events_missed"] += last - first + 1
    await _released(cluster)


async def _released(cluster):
    internals.driver(cluster).wake()
    await cluster.feed.released(cluster.node.event_log.entries.extent)
