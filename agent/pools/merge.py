"""Merge rules: who may be in which pool of an agent, in Consul's words.

Serf merges any two pools that find each other, and one wrong address at one node is enough. So every
member is judged before it is taken in: alone when gossip brings it, and with all its fellows when two
pools are about to merge, which then happens completely or not at all.

The rules are Consul's (``lanMergeDelegate``, ``wanMergeDelegate``) and two of our own: a ``dc`` tag counts
whatever the role is; and the LAN and the WAN pool of one datacenter never merge, although all their servers
would satisfy both. That names and node IDs are unique is up to `agent.pools.names`.
"""

from __future__ import annotations

import ipaddress
from typing import TYPE_CHECKING

from agent.pools.servers import server_of, tag_port
from gossip.wire.address import join_host_port

if TYPE_CHECKING:
    from collections.abc import Sequence

    from gossip.events import Member

__all__ = [
    "address_problem",
    "has_wan_name",
    "lan_problem",
    "wan_address",
    "wan_problem",
]


def lan_problem(member: Member, datacenter: str, *, strict: bool = False) -> str | None:
    """Why a member may not be in the LAN pool of a datacenter; None if it may.

    A member without a ``dc`` tag is a plain Serf node, and welcome unless `strict`.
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
    """Why a member may not be in the WAN pool; None if it may: it is a server, and of that pool."""
    if server_of(member) is None:
        return f"Member '{member.name}' is not a server"
    if not has_wan_name(member):
        return (
            f"Member '{member.name}' is a server of the LAN pool of datacenter"
            f" '{member.tags.get('dc', '')}', and this is a WAN pool"
        )
    return None


def address_problem(member: Member, networks: Sequence[str]) -> str | None:
    """Why a member may not be in a pool that only some networks may enter; none allows all."""
    if not networks:
        return None
    ip = ipaddress.ip_address(member.addr.partition("%")[0])
    if any(ip in ipaddress.ip_network(network, strict=False) for network in networks):
        return None
    return f"Member '{member.name}' has address {member.addr}, which is in none of the allowed networks"


def wan_address(member: Member) -> str | None:
    """``ip:port`` at which a server of a LAN pool is in the WAN pool; None when it does not say."""
    port = tag_port(member, "wan_join_port")
    if not port or server_of(member) is None:
        return None
    return join_host_port(member.addr, port)


def has_wan_name(member: Member) -> bool:
    """Whether a server presents itself as they do in the WAN pool.

    Its name there ends in its datacenter. One of the LAN pool that happens to be called so tells the
    port of its WAN pool.
    """
    return (
        member.name.endswith(f".{member.tags.get('dc', '')}") and "wan_join_port" not in member.tags
    )
