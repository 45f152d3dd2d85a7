"""Finds the absent members that others have replaced, so that their alerts end.

A container often returns under a new name, and its old name is listed as failed for 72 hours. A member
counts as replaced if a later one has the same gossip address, port and user tags:

    0:00    web-1 crashes                             the gauges name web-1
    0:30    web-2 starts at its address               web-1
    5:00    `REPLACED_AFTER` has passed               nobody
    9:00    web-2 crashes, and nothing follows it     web-2

So the last member at an address is never replaced, and its failure does not bring back the alerts of
those before it.
"""

lazy from collections.abc import Collection

from agent.pools.user_tags import without_agent_tags
from gossip.events import MemberStatus
from gossip.roster.roster import recorded_members
lazy from gossip.aio import Cluster
lazy from gossip.events import Member

__all__ = ["replaced_among"]

REPLACED_AFTER = 300.0
"""Seconds of absence until a member can count as replaced. Its crash still raises an alert."""


def replaced_among(cluster: Cluster, absent: Collection[str]) -> set[str]:
    """Return the names in `absent` whose members were replaced."""
    if not absent:
        return set()
    members = recorded_members(cluster)
    # A port of 0 stands for an unknown address, which proves no replacement.
    addresses = {(one.addr, one.port) for one in members if one.name in absent and one.port}
    by_place: dict[object, dict[str, float]] = {}
    for one in members:
        if (one.addr, one.port) in addresses:
            place = one.addr, one.port, frozenset(without_agent_tags(one.tags).items())
            if (age := _seconds_absent(cluster, one)) is not None:
                by_place.setdefault(place, {})[one.name] = age
    replaced: set[str] = set()
    for ages in by_place.values():
        limit = max(min(ages.values()), REPLACED_AFTER)
        replaced.update(name for name, age in ages.items() if age > limit and name in absent)
    return replaced


def _seconds_absent(cluster: Cluster, member: Member) -> float | None:
    """Return how long ago a member last ran. That is unknown after a force-leave."""
    if member.status is MemberStatus.LEFT:
        return cluster.internals.left_for(member.name)
    return cluster.internals.seconds_since_gone(member.name)
