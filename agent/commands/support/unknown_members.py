"""The error for a name that the LAN pool lacks. It may belong to another datacenter."""

lazy from collections.abc import Iterable

from agent.commands.support.requests import known, unknown
from agent.commands.support.servers import is_client, run_on_server
from agent.commands.support.sites import datacenters_of
from agent.flags import as_argument
lazy from agent.commands.support.client import Client

__all__ = ["unknown_here"]


def unknown_here(client: Client, command: str, what: str, name: str, names: Iterable[str]) -> str:
    """Build the message of a `command` that finds `name` in none of the LAN pool's `names`.

    With several datacenters it suggests no similar name, as west-3 is no misspelling of east-3.
    """
    if wan_name := _wan_name_of(client, name):
        return (
            f'"{wan_name}" is in the WAN pool: use `gossip {command} -wan {as_argument(wan_name)}`'
        )
    own, others = datacenters_of(client)
    if not others:
        return unknown(what, name, names, "gossip members")
    text = unknown(what, name, (), "gossip members")
    if name in others:
        return f'{text}\n"{name}" is a datacenter: `gossip top` shows its state.'
    if name.rpartition(".")[2] in {own, *others} and is_client(client):
        return f"{text}\nA name with a datacenter needs -wan. {run_on_server(client)}"
    return f'{text}\nThis is the datacenter "{own}". For a machine of another one, run this there.'


def _wan_name_of(client: Client, name: str) -> str:
    """Return the WAN pool's name of a server, given with or without its datacenter, or ""."""
    for member in known(client, "/v1/agent/members", {"wan": "1"}) or ():
        full = str(member.get("Name")) if isinstance(member, dict) else ""
        if name.lower() in {full.lower(), full.lower().rpartition(".")[0]}:
            return full
    return ""
