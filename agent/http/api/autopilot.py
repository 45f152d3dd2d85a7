"""Reports on the servers under ``/v1/operator``: who leads, who is behind, how many may fail.

A server's ``Problem`` names causes such as a disk error, a lost store or a second leader. It can be
empty for a server that does not answer.
"""

import asyncio
from typing import Any

from agent.decode import Body
from agent.durations import format_duration
from agent.http.access import OPEN, reads
from agent.http.endpoint import Call, Forwards, Methods, Reply, Route
from agent.monitoring.store_progress import PROGRESS_PATH, ask_progress, progress_of
from agent.pools.servers import Server, server_of
from agent.version import release_of
from gossip.events import Member, MemberStatus
from gossip.wire.address import join_host_port
lazy from agent.agent import Agent
lazy from agent.monitoring.monitor import Monitor

__all__ = ["check_servers", "routes"]

MAX_CONTACT = 2.0
"""Seconds since a healthy server last confirmed its mirror; it does so every second."""
_TWO_LEADERS = "another server leads too, with a store of its own"


def routes() -> tuple[Route, ...]:
    """Return the routes."""
    return (
        Route(
            "/v1/operator/autopilot/health",
            Methods.READ,
            health,
            reads("operator"),
            forwards=Forwards.SERVER,
        ),
        Route(
            "/v1/operator/raft/configuration",
            Methods.READ,
            configuration,
            reads("operator"),
            forwards=Forwards.DATACENTER,
        ),
        Route(PROGRESS_PATH, Methods.READ, progress, OPEN, forwards=Forwards.SERVER),
    )


async def health(call: Call) -> Reply:
    """Report on the servers. As in Consul, the status is 429 unless all are healthy."""
    report = await check_servers(call.monitor)
    return Reply(report, status=200 if report["Healthy"] else 429)


async def configuration(call: Call) -> Reply:
    """List the servers in the form of Raft peers. A voter is a server that may lead."""
    leader, servers = call.agent.leader(), []
    for member, server in _servers(call.agent):
        address = join_host_port(*server.address)
        servers.append(
            {
                "ID": member.tags.get("id", ""),
                "Node": member.name,
                "Address": address,
                "Leader": address == leader,
                "ProtocolVersion": member.tags.get("raft_vsn", ""),
                "Voter": server.bootstrap,
            }
        )
    return Reply({"Servers": servers, "Index": 0})  # there is no Raft log


def _servers(agent: Agent) -> list[tuple[Member, Server]]:
    """Return the servers that have not left, sorted by name."""
    found = [
        (one, server)
        for one in agent.cluster.members()
        if one.status is not MemberStatus.LEFT and (server := server_of(one))
    ]
    return sorted(found, key=lambda pair: pair[0].name)


async def check_servers(monitor: Monitor) -> dict[str, Any]:
    """Ask every server and etcd member for its health."""
    agent = monitor.agent
    (etcd, etcd_spare), servers = await asyncio.gather(
        _etcd(agent),
        asyncio.gather(*(_server(agent, one, server) for one, server in _servers(agent))),
    )
    leaders = [one for one in servers if one["LastTerm"]]
    if len(leaders) > 1:
        for one in leaders:
            one.update(Healthy=False, Problem=_TWO_LEADERS)
    monitor.metrics.stability.stamp(servers, agent.lan.history)
    is_healthy = bool(agent.leader()) and all(one["Healthy"] for one in (*servers, *etcd))
    spare = sum(one["Healthy"] and one["Voter"] for one in servers) - 1
    return {
        "Healthy": is_healthy,
        "FailureTolerance": max(min(spare, etcd_spare), 0),
        "Servers": servers,
        "Etcd": etcd,
    }


async def progress(call: Call) -> Reply:
    """Report how recent this server's store is, for the health report of another server."""
    return Reply(progress_of(call.agent))


async def _server(agent: Agent, member: Member, server: Server) -> dict[str, Any]:
    answer, address = await ask_progress(agent, server), join_host_port(*server.address)
    found = answer or Body({"Contact": -1})
    return {
        "ID": member.tags.get("id", ""),
        "Name": member.name,
        "Address": address,
        "SerfStatus": member.status.name.lower(),
        "Version": release_of(member.tags.get("build", "")),
        "Leader": address == agent.leader(),
        "LastContact": format_duration(round(found.real("Contact"), 3)),
        "LastTerm": found.number("Term"),
        "LastIndex": found.number("Index"),
        "Healthy": 0 <= found.real("Contact") <= MAX_CONTACT and not found.text("Problem"),
        "Problem": found.text("Problem"),
        "Voter": server.bootstrap,
    }


async def _etcd(agent: Agent) -> tuple[list[dict[str, Any]], int]:
    if agent.shared is None:
        return [], 0
    members, spare = await agent.shared.engine.inspect()
    return [
        {
            "Address": one.address,
            "Healthy": not one.problem,
            "Problem": one.problem,
            "Leader": one.leads,
            "Version": one.version,
            "DatabaseSize": one.size,
        }
        for one in members
    ], spare
