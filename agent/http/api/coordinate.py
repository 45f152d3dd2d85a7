"""``/v1/coordinate``: network coordinates, for estimating round-trip times.

The leader keeps the coordinates from ``/v1/coordinate/update`` in memory only, one per node, until
the node is deregistered or a probe brings a newer one.
"""

from operator import attrgetter
from typing import Any

from agent.acl.rights import Need, Rights
from agent.config.rule_language import Policy
from agent.decode import Body, DecodeError
from agent.http.access import OPEN, in_path, lists, reads
from agent.http.answers import row_json
from agent.http.api.agent import render_coordinate
from agent.http.endpoint import Access, Call, Forwards, Methods, Reply, Route, Rows
from agent.http.error_responses import HttpError
from agent.http.query import blocking
from agent.model.consul_fields import WRITE, log_warnings
from agent.pools.coordinates import NodeCoordinate
from gossip.serf.coordinates import DIMENSIONS, Coordinate, is_usable

__all__ = ["routes"]

WAIT = 300.0
"""Default wait of a blocking query, seconds."""
MAX_BODY = 4096
"""Maximum size of an update in bytes. A typical one has 400."""


def routes() -> tuple[Route, ...]:
    """Return the routes."""
    options: dict[str, Any] = {
        "blocks": True,
        "forwards": Forwards.LEADER_IF_ANY,
        "check": _check_enabled,
    }
    return (
        Route(
            "/v1/coordinate/datacenters",
            Methods.READ,
            datacenters,
            OPEN,
            forwards=Forwards.WAN,
            check=_check_enabled,
        ),
        Route(
            "/v1/coordinate/nodes",
            Methods.READ,
            nodes,
            lists("node", attrgetter("node")),
            **options,
        ),
        Route("/v1/coordinate/node/", Methods.READ, node, reads("node", in_path), **options),
        Route(
            "/v1/coordinate/update",
            Methods.UPDATE,
            update,
            Access(_to_update, text="node:write"),
            forwards=Forwards.LEADER,
            max_body=MAX_BODY,
            datacenter=lambda body: Body.parse(body).text("Datacenter"),
            check=_check_enabled,
        ),
    )


async def _to_update(call: Call, _rights: Rights) -> list[Need]:
    return [Need("node", Policy.WRITE, Body.parse(await call.read_body(MAX_BODY)).text("Node"))]


async def datacenters(call: Call) -> Reply:
    """List the servers of each datacenter: this one, then the others by name."""
    return Reply(
        [
            {
                "Datacenter": entry.datacenter,
                "AreaID": entry.area,
                "Coordinates": [_render(server) for server in entry.servers],
            }
            for entry in call.agent.datacenter_coordinates()
        ]
    )


async def nodes(call: Call) -> Reply:
    """List the nodes of this datacenter, or of one segment with ``?segment=``."""
    found, headers = await _query(call)
    segment = call.parameters.get("segment")
    return Reply(
        Rows(found, lambda entry: row_json(_render(entry), pretty=False), call.visible),
        headers,
        version=(segment, headers["X-Consul-Index"], call.agent.leads),
    )


async def node(call: Call) -> Reply:
    """List the coordinates of one node, which may be in several segments."""
    found, headers = await _query(call)
    name = call.rest.lower()
    entries = [_render(entry) for entry in found if entry.node.lower() == name]
    if not entries:
        raise HttpError(404, headers=headers)
    return Reply(entries, headers)


async def update(call: Call) -> Reply:
    """Set the coordinate of a node in the catalog. An unknown node is not an error."""
    body = Body.parse(await call.read_body(MAX_BODY))
    coord = body.object("Coord")
    if coord is None:
        raise DecodeError("Coord is missing")
    coordinate = Coordinate(
        coord.reals("Vec"), coord.real("Error"), coord.real("Adjustment"), coord.real("Height")
    )
    entry = NodeCoordinate(body.text("Node"), body.text("Segment"), coordinate)
    body.ignore(WRITE)
    body.refuse_unknown()
    if len(coordinate.vec) != DIMENSIONS:
        raise HttpError(500, "incompatible coordinate")
    if not is_usable(coordinate):
        raise HttpError(500, "invalid coordinate")
    assert call.agent.coordinate_table is not None  # noqa: S101 - see `Forwards.LEADER`
    call.agent.coordinate_table.update(entry)
    log_warnings(body.warnings(), "node", entry.node)
    return Reply()


def _render(entry: NodeCoordinate) -> dict[str, Any]:
    return {
        "Node": entry.node,
        "Segment": entry.segment,
        "Coord": render_coordinate(entry.coordinate),
    }


async def _query(call: Call) -> tuple[list[NodeCoordinate], dict[str, str]]:
    """Return the requested coordinates and the response headers."""
    query = blocking(call.parameters, default=WAIT)
    table = call.agent.coordinate_table if call.agent.leads else None
    found, index = await (table or call.agent.lan).coordinates(index=query.index, wait=query.wait)
    if call.has("segment"):
        found = [entry for entry in found if entry.segment == call.get("segment")]
    return found, {
        "X-Consul-Index": str(index),
        "X-Consul-KnownLeader": "true" if call.agent.leader() else "false",
        "X-Consul-LastContact": "0",
    }


def _check_enabled(call: Call) -> None:
    if call.agent.config.disable_coordinates:
        raise HttpError(401, "Coordinate support disabled")
