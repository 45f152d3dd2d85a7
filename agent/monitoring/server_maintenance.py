"""Remembers why a server is in maintenance, for the time that it is down.

The ``-reason`` is in the catalog, which stops with the only server. So each other agent reads it
whenever a live server announces a ``maint -for``, which that server repeats every minute.

The reason stays unknown to an agent that starts during the outage, or whose own token may not read
the server's node.
"""

import asyncio
import logging
from urllib.parse import quote

from agent.decode import Body
from agent.local.maintenance import NO_REASON, NODE_CHECK
from agent.logs.lines import Value
from agent.pools.phrases import shorten
from gossip.errors import GossipError
from gossip.events import MemberStatus
from gossip.serf.tags import HOLD_TAG
lazy from agent.agent import Agent

__all__ = ["ServerMaintenance"]

log = logging.getLogger(__name__)

LOOK_DELAY = 0.2
"""Seconds from a change of members to the look at them. A server's tag can outrun its catalog."""
TIMEOUT = 2.0
"""Seconds for one read."""
MAX_REASON = 120
"""Characters of a reason that are kept."""


class ServerMaintenance:
    """The maintenance of this datacenter's other servers.

    Attributes:
        reasons: by the name of each listed server with a hold. Empty if the operator gave none.
    """

    def __init__(self, agent: Agent) -> None:
        self._agent = agent
        self._holds: dict[str, str] = {}
        """The servers' tags at the last look."""
        self.reasons: dict[str, str] = {}

    async def watch(self) -> None:
        """Keep `reasons` current."""
        cluster = self._agent.cluster
        while not cluster.closed.done():
            version = cluster.members_version
            await self._look()
            await cluster.members_changed(version)
            await asyncio.sleep(LOOK_DELAY)

    async def _look(self) -> None:
        own = self._agent.config.node_name
        servers = self._agent.servers.without_former_names()  # which also notes a rename in time
        held = [one for one in servers if HOLD_TAG in one.tags and one.name != own]
        changed = [one for one in held if one.tags[HOLD_TAG] != self._holds.get(one.name)]
        self._holds = {one.name: one.tags[HOLD_TAG] for one in held}
        self.reasons = {name: text for name, text in self.reasons.items() if name in self._holds}
        for server in changed:
            if server.status is not MemberStatus.ALIVE:
                continue
            try:
                self.reasons[server.name] = await self._read_reason(server.name)
            except GossipError as error:  # it may be stopping already, so keep the last reason
                log.debug("cannot read why a server is in maintenance error=%s", Value(error))

    async def _read_reason(self, name: str) -> str:
        config = self._agent.config
        # An idle connection to a server that is about to reboot would fail a user's next write.
        forwarder = self._agent.forwarder.separate()
        try:
            answer = await forwarder.request(
                config.datacenter,
                "GET",
                f"/v1/health/node/{quote(name, safe='', errors='surrogateescape')}",
                token=config.acl_agent_token or config.acl_token,
                deadline=asyncio.get_running_loop().time() + TIMEOUT,
                from_client=False,
            )
        finally:
            await forwarder.close()
        if answer.status != 200:
            raise GossipError(f"the server answered with status {answer.status}")
        for check in map(Body, Body.parse_list(answer.body)):
            notes = check.text("Notes")
            if check.text("CheckID") == NODE_CHECK and notes != NO_REASON.format("node"):
                return shorten(" ".join(notes.split()), MAX_REASON)
        return ""
