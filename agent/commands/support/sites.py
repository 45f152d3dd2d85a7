"""Hints about other datacenters, for standard error.

They add to answers that must stay Consul's. A hint whose facts cannot be read is empty, so that
it never changes a command's output or status.
"""

from contextlib import suppress

from agent.commands.support.servers import UNREADABLE, is_client, read_agent, run_on_server
from agent.flags import suggest
lazy from agent.commands.support.client import Client

__all__ = ["datacenters_of", "local_history_hint", "no_path_hint"]

_NOT_OURS = "has live servers, but they take no requests from ours, as genuine Consul's never do"
_NO_PATH_CAUSES = {
    "lost": "is lost: all its servers have failed in the WAN pool",
    "left": (
        "has no server now: they have left the WAN pool. If they are gone for good, run "
        "`gossip force-leave -wan -prune NODE.DATACENTER` on a server for each"
    ),
    "alive": _NOT_OURS,
    "leaderless": _NOT_OURS,
}
"""By the datacenter's state in the overview."""


def local_history_hint(client: Client) -> str:
    """At a client, say that the history lacks the servers of other datacenters, if there are any."""
    if is_client(client) and datacenters_of(client)[1]:
        limit = "A client lists outages of other datacenters, but not of their single servers."
        return f"{limit} {run_on_server(client)}"
    return ""


def no_path_hint(client: Client, name: str) -> str:
    """Say why there is "No path to datacenter": Consul has one text for all causes."""
    own, states = datacenters_of(client)
    if cause := _NO_PATH_CAUSES.get(states.get(name, "")):
        return f'Datacenter "{name}" {cause}.'
    names = [own, *states]
    if name != name.lower() and name.lower() in names:
        return f'The names of datacenters are in lower case; did you mean "{name.lower()}"?'
    if states and name not in names:  # without any, no server may have answered
        return f'The servers list no datacenter "{name}"{suggest(name.lower(), names)}'
    return ""


def datacenters_of(client: Client) -> tuple[str, dict[str, str]]:
    """Return the agent's datacenter, and the state of each other one. Both are empty if unknown."""
    with suppress(*UNREADABLE):
        view = read_agent(client, "overview")
        return view["Datacenter"], {one["Name"]: one["State"] for one in view["Datacenters"]}
    return "", {}
