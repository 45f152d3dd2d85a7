"""The datacenters that ``?dc=*`` has to reach. Only servers know them.

A client asks with `FOR_EVENT` at ``/v1/catalog/datacenters``. Requests are never forwarded to a
Consul server, so the server that answers knows that parameter.
"""

from typing import TypedDict

lazy from agent.agent import Agent

__all__ = ["FOR_EVENT", "Targets", "targets_of"]

FOR_EVENT = "for-event"
MISSES_SEED = (
    "A seed in the server's retry_join_wan has not answered, so its datacenter did not get "
    "this event. If that datacenter is retired, remove the seed."
)


class Targets(TypedDict):
    """The datacenters, ours first, and why there may be more."""

    Datacenters: list[str]
    Warning: str


def targets_of(server: Agent) -> Targets:
    """Return the catalog's datacenters, and those whose server is only away for a while."""
    own, *others = server.datacenters()
    if not (wan := server.wan):
        return Targets(Datacenters=[own], Warning="")
    others = sorted({*others, *wan.returning_datacenters()} - {own})
    warning = MISSES_SEED if wan.may_miss_datacenters else ""
    return Targets(Datacenters=[own, *others], Warning=warning)
