"""Asks servers how their stores are, for the health report and the overview."""

import asyncio
from contextlib import suppress
from typing import Any, NamedTuple

from agent.decode import Body
from gossip.errors import GossipError
lazy from agent.agent import Agent
lazy from agent.pools.servers import Server

__all__ = ["PROGRESS_PATH", "StoreFacts", "ask_progress", "progress_of", "store_facts"]

PROGRESS_PATH = "/v1/internal/store"
TIMEOUT = 1.0
"""Seconds to wait for another server."""
_LOST = (
    "etcd has lost its store: start etcd with its data. This server's log has the other remedies"
)
"""Anybody may read the progress, so this names no address, user or file."""


class StoreFacts(NamedTuple):
    """What the servers of this datacenter have said about their stores.

    Attributes:
        is_lost: a server refuses an etcd that has lost its store.
        leaders: the names of the servers that lead, if there are several.
    """

    is_lost: bool = False
    leaders: tuple[str, ...] = ()


def progress_of(agent: Agent) -> dict[str, Any]:
    """Return how recent this server's store is; empty if it serves none."""
    store = agent.serving_store
    if store is None:
        return {}
    is_lost = agent.shared is not None and agent.shared.engine.follower.is_lost
    return {
        "Index": store.index,
        "Contact": store.engine.contact()[1],
        "Term": store.engine.term,
        "Problem": _LOST if is_lost else store.disk.problem,
        "Lost": is_lost,
    }


async def ask_progress(agent: Agent, server: Server) -> Body | None:
    """Return a server's `progress_of`, or None if it does not answer."""
    if server.name == agent.config.node_name:
        return Body(progress_of(agent))
    deadline = asyncio.get_running_loop().time() + TIMEOUT
    with suppress(GossipError):
        answer = await agent.forwarder.request(
            server.dc,
            "GET",
            PROGRESS_PATH,
            deadline=deadline,
            from_client=False,
            server=server.name,
        )
        return Body.parse(answer.body)
    return None


async def store_facts(agent: Agent) -> StoreFacts:
    """Ask the servers, unless gossip shows exactly one leader.

    The tags alone prove no second leader: a dead one keeps its tag until it is declared failed.
    """
    servers = [one for one in agent.servers.of(agent.servers.datacenter) if one.ours]
    claims = sum(one.bootstrap and not one.follows for one in servers)
    if claims == 1:
        servers = [one for one in servers if one.name == agent.config.node_name]
    elif not claims:
        servers = [one for one in servers if one.is_elected]
    answers = await asyncio.gather(*(ask_progress(agent, one) for one in servers))
    is_lost = False
    leaders = []
    for server, answer in zip(servers, answers, strict=True):
        if answer is None:
            continue
        with suppress(GossipError):  # a malformed answer proves nothing
            is_lost |= answer.truth("Lost")
            if answer.number("Term"):
                leaders.append(server.name)
    return StoreFacts(is_lost, tuple(sorted(leaders)) if len(leaders) > 1 else ())
