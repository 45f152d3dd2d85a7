"""Decides whether a pool has no server at all, as opposed to one that is down or not met yet."""

from agent.pools.owner import unseen_servers
from agent.pools.servers import server_of
from gossip.roster.roster import AWAY
lazy from agent.pools.pool import Pool
lazy from gossip.roster.roster import Roster

__all__ = ["is_serverless", "remaining_servers"]


def remaining_servers(lan: Pool, roster: Roster) -> list[str]:
    """Return the names of the servers that run or may return: all that were not retired."""
    servers = (member for member in roster.members() if server_of(member))
    is_retired = lan.absences.is_retired
    names = [one.name for one in servers if one.status not in AWAY or not is_retired(one.name)]
    return names + unseen_servers(lan.cluster)


async def is_serverless(lan: Pool) -> bool:
    """Whether this agent knows its pool, and no server runs there or may return."""
    roster = await lan.roll_call.take()
    if lan.seeds.is_joining or roster.lacks_failures:
        return False
    return not (remaining_servers(lan, roster) or any(map(server_of, roster.unconfirmed())))
