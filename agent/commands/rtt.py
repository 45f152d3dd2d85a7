"""``gossip rtt``: the estimated round trip time between two nodes."""

lazy from typing import Any

from agent.commands.support.base import HTTP_FLAGS, Command, CommandError, printable
from agent.commands.support.client import ApiError
from agent.commands.support.requests import heading, own_name
from agent.commands.support.servers import NOT_IN_WAN, is_client
from agent.flags import Flag, UsageError
lazy from agent.commands.support.base import Context
lazy from agent.commands.support.client import Client, Response
lazy from gossip.serf.coordinates import Coordinate, distance, is_usable

__all__ = ["COMMAND"]

LAN = "lan"


def run(context: Context) -> int:
    """Print the estimate. Both nodes need a coordinate in the same pool."""
    names, wan = context.args, context.flags.on("wan")
    if not 1 <= len(names) <= 2:
        raise UsageError(["one or two node names must be specified"])
    with heading("Error looking up the agent's own name"):
        client = context.client()
        if len(names) == 1:
            names = [*names, own_name(client, wan=wan)]
    if wan and not all(_is_full(name) for name in names):
        raise UsageError(["with -wan, node names are <node name>.<datacenter>"])
    with heading("Error getting coordinates"):
        pools = _wan_pools(client) if wan else _lan_pools(client)
    first, second = (name.lower() for name in names)
    seconds = next(
        (distance(pool[first], pool[second]) for pool in pools if {first, second} <= pool.keys()),
        None,
    )
    if seconds is None:
        if wan and pools and len(context.args) == 1 and is_client(client):
            raise CommandError(f"A client {NOT_IN_WAN}, so it has no coordinate there")
        raise CommandError(_missing(names, pools, wan=wan))
    kind = "WAN" if wan else "LAN"
    if context.json:
        context.print_json(
            {"Node1": names[0], "Node2": names[1], "RTTSeconds": seconds, "Pool": kind}
        )
        return 0
    one, two = map(printable, names)
    estimate = f"{seconds * 1000:.3f} ms"
    context.print(f"Estimated {one} <-> {two} rtt: {estimate} (using {kind} coordinates)")
    return 0


def _is_full(name: str) -> bool:
    node, _, datacenter = name.rpartition(".")
    return bool(node and datacenter)


def _lan_pools(client: Client) -> list[dict[str, Coordinate]]:
    """Return coordinates by lower-case name, per segment. Segments are not comparable."""
    response = client.get("/v1/coordinate/nodes")
    pools: dict[str, dict[str, Coordinate]] = {}
    for entry in response.objects():
        name, coordinate = _read(entry, response)
        pools.setdefault(str(entry.get("Segment", "")), {})[name] = coordinate
    return list(pools.values())


def _wan_pools(client: Client) -> list[dict[str, Coordinate]]:
    """Return coordinates by lower-case full name, per WAN area."""
    response = client.get("/v1/coordinate/datacenters")
    pools: dict[str, dict[str, Coordinate]] = {}
    for datacenter in response.objects():
        area = str(datacenter.get("AreaID", ""))
        if area == LAN:
            continue  # reported by an agent without a WAN pool
        for entry in datacenter.get("Coordinates") or ():
            name, coordinate = _read(entry, response)
            full = f"{name}.{str(datacenter.get('Datacenter')).lower()}"
            pools.setdefault(area, {})[full] = coordinate
    return list(pools.values())


def _read(entry: Any, response: Response) -> tuple[str, Coordinate]:
    """Name and coordinate of one entry."""
    try:
        coord = entry["Coord"]
        coordinate = Coordinate(
            tuple(map(float, coord["Vec"])),
            *(float(coord[key]) for key in ("Error", "Adjustment", "Height")),
        )
        name = str(entry["Node"]).lower()
    except TypeError, KeyError, ValueError:
        raise ApiError(f"the answer of {response.address} is not a list of coordinates") from None
    if not is_usable(coordinate):
        raise ApiError(f"the answer of {response.address} has an impossible coordinate of {name}")
    return name, coordinate


def _missing(names: list[str], pools: list[dict[str, Coordinate]], *, wan: bool) -> str:
    """Explain why there is no estimate."""
    for name in names:
        if not any(name.lower() in pool for pool in pools):
            text = f'Could not find a coordinate for node "{name}"'
            return f"{text}: the agent is in no WAN pool" if wan and not pools else text
    return f'"{names[0]}" and "{names[1]}" are in different pools, whose coordinates do not compare'


COMMAND = Command(
    "rtt",
    "[options] node1 [node2]",
    "Estimates the round trip time between two nodes from their network coordinates, which "
    "agents refine with each probe. The second node defaults to the agent's own.\n\n"
    "A node has a coordinate once the agent has probed it. In a pool of 100, that takes up to "
    "two minutes.",
    flags=(
        Flag("wan", "Use the WAN pool, where names are node.datacenter."),
        *HTTP_FLAGS,
    ),
    examples=(
        ("gossip rtt web7", "From the agent to web7."),
        (
            "gossip rtt web7 db1 -format json",
            "Between two other nodes, as JSON.",
        ),
        ("gossip rtt -wan s1.dc1 s1.dc2", "Between servers of two datacenters."),
    ),
    run=run,
)
