"""The datacenters that ``?dc=*`` has to reach. Only servers know them.

A client asks with `FOR_EVENT` at ``/v1/catalog/datacenters``. Requests are never forwarded to a
Consul server, so the server that answers knows that parameter.
"""

from typing import TypedDict

from agent.version import is_before, is_ours
lazy from agent.agent import Agent
lazy from gossip.events import Member

__all__ = ["FOR_EVENT", "Targets", "read_targets", "targets_of"]

FOR_EVENT = "for-event"
FIRST_LATE = "0.10.0"
"""The first release that takes late events; see `agent.datacenters.late`."""
MISSES_SEED = (
    "A seed in the server's retry_join_wan has not answered, so its datacenter may not have got "
    "this event. If that server is retired, remove the seed."
)


class Targets(TypedDict):
    """The datacenters, ours first, and why there may be more.

    `CatchUp` has the others, unless all their listed servers are unable to take a late event.
    """

    Datacenters: list[str]
    CatchUp: list[str]
    Warning: str


def targets_of(server: Agent) -> Targets:
    """Return the catalog's datacenters, and those whose server is only away for a while."""
    own, *others = server.datacenters()
    if not (wan := server.wan):
        return Targets(Datacenters=[own], CatchUp=[], Warning="")
    others = sorted({*others, *wan.returning_datacenters()} - {own})
    warning = MISSES_SEED if wan.may_miss_datacenters else ""
    catching_up = sorted(set(others) - _unable(wan.cluster.members()))
    return Targets(Datacenters=[own, *others], CatchUp=catching_up, Warning=warning)


def read_targets(data: object) -> Targets:
    """Return the targets in a server's answer. Raise `ValueError`."""
    match data:
        case {"Datacenters": list(names), "Warning": str(warning), **more}:
            catching_up = more.get("CatchUp")  # a server of 0.9.9 passes no late event on
            return Targets(
                Datacenters=list(map(str, names)),
                CatchUp=list(map(str, catching_up)) if isinstance(catching_up, list) else [],
                Warning=warning,
            )
    raise ValueError("it is no list of datacenters")


def _unable(servers: list[Member]) -> set[str]:
    """Return the datacenters whose servers all run Consul, or a release without late events."""
    builds = [(one.tags.get("dc", ""), one.tags.get("build", "")) for one in servers]
    able = {name for name, build in builds if is_ours(build) and not is_before(build, FIRST_LATE)}
    return {name for name, _ in builds} - able
