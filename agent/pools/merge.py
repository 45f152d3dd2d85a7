"""Merge rules: which members each pool admits. The messages match Consul's.

Serf merges any two pools that meet, and one wrong address on one node is enough to cause that.
Every member is therefore checked before admission. When two pools merge, all their members are
admitted or none.

The rules are Consul's (``lanMergeDelegate``, ``wanMergeDelegate``) with two additions. The ``dc``
tag is checked for every role. A datacenter's LAN and WAN pools never merge, although its servers
would satisfy the rules of both. `agent.pools.names` keeps names and node IDs unique.
"""

import ipaddress
from functools import lru_cache
lazy from collections.abc import Sequence

from agent.pools.servers import server_of, tag_port
from gossip.wire.address import join_host_port
lazy from gossip.events import Member

__all__ = [
    "address_problem",
    "has_wan_name",
    "lan_problem",
    "wan_address",
    "wan_problem",
]


def lan_problem(member: Member, datacenter: str, *, strict: bool = False) -> str | None:
    """Return why a member may not join a datacenter's LAN pool, or None.

    A member without a ``dc`` tag is a plain Serf node, and is admitted unless `strict` is set.
    """
    theirs = member.tags.get("dc", "" if strict else datacenter)
    if theirs != datacenter:
        return f"Member '{member.name}' part of wrong datacenter '{theirs}'"
    if server_of(member) and has_wan_name(member):
        return (
            f"Member '{member.name}' is a server of a WAN pool,"
            f" and this is the LAN pool of datacenter '{datacenter}'"
        )
    if segment := member.tags.get("segment"):
        return f"Member '{member.name}' part of wrong segment '{segment}' (expected '')"
    return None


def wan_problem(member: Member) -> str | None:
    """Return why a member may not join the WAN pool, or None for a server with a WAN name."""
    if server_of(member) is None:
        return f"Member '{member.name}' is not a server"
    if not has_wan_name(member):
        return (
            f"Member '{member.name}' is a server of the LAN pool of datacenter"
            f" '{member.tags.get('dc', '')}', and this is a WAN pool"
        )
    return None


def address_problem(member: Member, networks: Sequence[str]) -> str | None:
    """Return an error if a member is outside `networks`. An empty list allows every address."""
    if not networks:
        return None
    ip = ipaddress.ip_address(member.addr.partition("%")[0])
    if any(ip in _network(network) for network in networks):
        return None
    return f"Member '{member.name}' has address {member.addr}, which is in none of the allowed networks"


@lru_cache(maxsize=256)
def _network(text: str) -> ipaddress.IPv4Network | ipaddress.IPv6Network:
    return ipaddress.ip_network(text, strict=False)


def wan_address(member: Member) -> str | None:
    """Return the WAN ``ip:port`` that a server announces in the LAN pool, if any."""
    port = tag_port(member, "wan_join_port")
    if not port or server_of(member) is None:
        return None
    return join_host_port(member.addr, port)


def has_wan_name(member: Member) -> bool:
    """Whether a server looks like a member of a WAN pool.

    WAN names end with the datacenter. A LAN member that happens to have such a name is recognised
    by its ``wan_join_port`` tag.
    """
    return (
        member.name.endswith(f".{member.tags.get('dc', '')}") and "wan_join_port" not in member.tags
    )
