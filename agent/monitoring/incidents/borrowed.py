"""The part of a client's history that it reads from a server: the incidents of other datacenters.

Only servers are in the WAN pool. A client asks one for each reader, as it does for the overview.
So it has the whole record even if it was off at the time, and a calm pool sends nothing.
"""

import asyncio
from typing import NamedTuple
from urllib.parse import urlencode

from agent.decode import Body
from agent.monitoring.incidents.incident import Kind
from agent.monitoring.incidents.rendering import parse_rendered
from agent.monitoring.survey import MAX_ERROR, TIMEOUT, content_of, token_for_server
from agent.pools.phrases import shorten
from agent.pools.servers import server_of
from gossip.errors import GossipError
from gossip.events import MemberStatus
lazy from agent.agent import Agent
lazy from agent.monitoring.incidents.incident import Incident

__all__ = ["DATACENTERS_PATH", "Borrowed", "borrow"]

DATACENTERS_PATH = "/v1/internal/history/datacenters"


class Borrowed(NamedTuple):
    """The incidents that a server has recorded, or a `warning` that says why they are unknown."""

    incidents: tuple[Incident, ...] = ()
    warning: str = ""


async def borrow(agent: Agent, seconds: float, token: str, *, may_name: bool) -> Borrowed:
    """Ask a server for the last `seconds`. Only a reader of all nodes, with `may_name`, gets members.

    The server may not get the reader's token, and then cannot tell which members to hide.
    """
    if agent.config.server or not _has_server_of_ours(agent):
        return Borrowed()
    query = {"since": f"{seconds:.3f}s"}
    if may_name:
        query["may-name"] = "true"
    try:
        incidents = await _ask(agent, f"{DATACENTERS_PATH}?{urlencode(query)}", token)
    except GossipError as error:
        reason = shorten(str(error), MAX_ERROR)
        return Borrowed(warning=f"Incidents of other datacenters may be missing: {reason}")
    return Borrowed(tuple(one for one in incidents if one.kind is Kind.DATACENTER))


def _has_server_of_ours(agent: Agent) -> bool:
    members = (one for one in agent.servers.lan_members() if one.status is not MemberStatus.LEFT)
    return any(server.ours for server in filter(None, map(server_of, members)))


async def _ask(agent: Agent, target: str, token: str) -> list[Incident]:
    answer = await agent.forwarder.request(
        agent.config.datacenter,
        "GET",
        target,
        token=token_for_server(agent.config, token),
        deadline=asyncio.get_running_loop().time() + TIMEOUT,
        leader=True,  # so that each reader gets the record of the same server
        from_client=False,
        bare_errors=True,
    )
    if answer.status == 404:
        raise GossipError("the server runs an older release, so read the history there")
    return [parse_rendered(Body(one)) for one in Body.parse_list(content_of(answer))]
