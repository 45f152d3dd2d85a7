"""Network coordinates as Consul's catalog lists them: by node and by datacenter.

Consul agents periodically send their coordinates to a server. This agent learns them from probe
acks, so a member is missing until it has been probed. See `agent.pools.coordinate_table` for
coordinates sent over HTTP.
"""

from dataclasses import dataclass, replace
from math import inf
from typing import NamedTuple
lazy from collections.abc import Iterable

from gossip.events import MemberStatus
from gossip.serf.coordinates import ORIGIN, distance
lazy from gossip.aio import Cluster
lazy from gossip.serf.coordinates import Coordinate

__all__ = [
    "DatacenterCoordinates",
    "NodeCoordinate",
    "datacenter_coordinates",
    "nearest_first",
    "node_coordinates",
]


@dataclass(slots=True, frozen=True)
class NodeCoordinate:
    """The coordinate of one node."""

    node: str
    segment: str
    coordinate: Coordinate


class DatacenterCoordinates(NamedTuple):
    """The coordinates of one datacenter's servers.

    `area` is ``wan`` or ``lan``. Distances are meaningful only within one area.
    """

    datacenter: str
    area: str
    servers: list[NodeCoordinate]


def node_coordinates(pool: Cluster) -> list[NodeCoordinate]:
    """Return the known coordinates sorted by node, omitting members that left."""
    known = pool.coordinates()
    return sorted(
        (
            NodeCoordinate(member.name, member.tags.get("segment", ""), known[member.name])
            for member in pool.members()
            if member.name in known and member.status is not MemberStatus.LEFT
        ),
        key=lambda entry: entry.node,
    )


def datacenter_coordinates(
    lan: Cluster, datacenter: str, wan: Cluster | None = None
) -> list[DatacenterCoordinates]:
    """Return the server coordinates of each datacenter, ours first.

    Without a WAN pool, return only our datacenter, with LAN coordinates.
    """
    pool, area = (lan, "lan") if wan is None else (wan, "wan")
    tags = {member.name: member.tags for member in pool.members()}
    servers: dict[str, list[NodeCoordinate]] = {datacenter: []}
    for entry in node_coordinates(pool):
        dc = tags[entry.node].get("dc", "")
        if tags[entry.node].get("role") == "consul" and dc:
            # WAN names have the datacenter as a suffix.
            name = entry.node if wan is None else entry.node.removesuffix(f".{dc}")
            servers.setdefault(dc, []).append(replace(entry, node=name))
    return [
        DatacenterCoordinates(dc, area, servers[dc])
        for dc in sorted(servers, key=lambda dc: (dc != datacenter, dc))
    ]


def nearest_first(datacenters: Iterable[str], wan: Cluster) -> list[str]:
    """Sort datacenters by the median round trip from this server to theirs, and then by name.

    As in Consul, a failed server counts with its last coordinate, and the higher of two middle
    values is the median. Unlike there, only measured servers count. A server that has probed nobody
    sends the initial coordinate, which lies in the middle of the pool wherever that server is.
    A datacenter without a measured server comes last.
    """
    measured = {name: one for name, one in wan.coordinates().items() if one != ORIGIN}
    own = measured.get(wan.config.name)
    if own is None:
        return sorted(datacenters)
    round_trips: dict[str, list[float]] = {}
    for member in wan.members():
        if member.name in measured and member.status is not MemberStatus.LEFT:
            seconds = distance(own, measured[member.name])
            round_trips.setdefault(member.tags.get("dc", ""), []).append(seconds)
    medians = {name: sorted(times)[len(times) // 2] for name, times in round_trips.items()}
    return sorted(datacenters, key=lambda name: (medians.get(name, inf), name))
