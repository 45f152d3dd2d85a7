"""Decides which nodes gossip reports as gone, for the answers that cannot wait for the catalog.

DNS leaves them out (`agent.dns.members`), and the health routes show them as critical while the
store takes no writes (`agent.leadership.overlay`).
"""

lazy from collections.abc import Collection

from gossip.events import MemberStatus
lazy from gossip.events import Member

__all__ = ["departed"]

_GONE = (MemberStatus.FAILED, MemberStatus.LEFT)


def departed(members: Collection[Member]) -> dict[str, Member]:
    """Return the members that have failed or left, by their names in lower case.

    The catalog and DNS ignore case, so a name is not gone while a member has it in another spelling.
    """
    gone = {one.name.lower(): one for one in members if one.status in _GONE}
    for one in members if gone else ():
        if one.status not in _GONE:
            gone.pop(one.name.lower(), None)
    return gone
