"""``gossip invite``: print what another machine needs to join this agent's pool."""

import json
from ipaddress import ip_address
from pathlib import Path
from urllib.parse import urlsplit

from agent.commands.setup.invitation import Invitation, is_portable, receiver_entry
from agent.commands.setup.running import client_for, describe_agent, read_config
from agent.commands.setup.service import CONFIG_DIR
from agent.commands.support.base import FORMAT, Command, CommandError, no_args
from agent.commands.support.client import ApiError
from agent.commands.support.empty_values import NotEmpty
from agent.flags import Flag
from gossip.system.paths import may_exist
from gossip.wire.address import join_host_port
lazy from agent.commands.support.base import Context
lazy from agent.commands.support.client import Client
lazy from agent.config.schema import AgentConfig

__all__ = ["COMMAND"]

MAX_SEEDS = 5
ALIVE = 1
"""A member's ``Status``."""


def run(context: Context) -> int:
    """Print the invitation."""
    no_args(context)
    folder = Path(context.flags.values.get("dir", CONFIG_DIR)).absolute()
    config = read_config(folder)
    try:
        client = client_for(config)
        own = describe_agent(client, config)
        seeds = _seeds(client, own["NodeName"], folder)
        key, *other_keys = _stored_keys(config) or _listed_keys(client)
    except ApiError as error:
        raise CommandError(f"an invitation needs the running agent of {folder}: {error}") from None
    line = Invitation(
        own["Datacenter"],
        key,
        tuple(join_host_port(*seed) for seed in seeds),
        tuple(map(receiver_entry, filter(is_portable, config.notify))),
    ).encode()
    context.print_result(line, {"Invitation": line})
    context.note(
        f"This invitation is a secret: its holder can join {own['Datacenter']} and fire any event."
        " It is valid until the key is rotated (`gossip keyring -rotate`),"
        " or its seeds are gone."
    )
    if other_keys:
        context.note("The pool has several keys. If a rotation is under way, invite after its end.")
    is_local = all(_is_loopback(host) for host, _ in seeds)
    if is_local:
        context.note("Its seeds are loopback addresses, so it works only on this machine.")
    for receiver in config.notify:
        if not is_portable(receiver):
            context.note(
                f"It lacks the receiver {receiver.host}, which uses a local file or program."
            )
        elif not is_local and _is_loopback(_host_of(receiver.url)):
            context.note(
                f"Its receiver {receiver.host} is at a loopback address, so each invited machine"
                " will notify itself. Give the receiver an address that all members reach."
            )
    return 0


def _host_of(url: str) -> str:
    try:
        return urlsplit(url).hostname or ""
    except ValueError:  # Apprise has forms of its own
        return ""


def _is_loopback(host: str) -> bool:
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def _seeds(client: Client, own_name: str, folder: Path) -> list[tuple[str, int]]:
    """Return the addresses of some live members. This agent is first, since it has just answered."""
    members = client.get("/v1/agent/members").objects()
    if len(members) == 1 and may_exist(folder / "join.hcl"):
        raise CommandError(
            "this machine was invited itself, but knows no other member, so its invitation could"
            f" found a second pool. `gossip top` says why. If it is the last, remove {folder}/join.hcl"
        )
    live = [one for one in members if one["Status"] == ALIVE]
    if not live:
        raise ApiError("it lists no live member")
    live.sort(key=lambda one: (one["Name"] != own_name, one["Name"]))
    return [(one["Addr"], one["Port"]) for one in live[:MAX_SEEDS]]


def _stored_keys(config: AgentConfig) -> list[str]:
    """Return the keys of the keyring file, the primary first; none if it cannot be read.

    The setting ``encrypt`` is outdated after a rotation, and asking the pool fails while any member
    is silent. `read_keyring` would refuse root a file that belongs to the service's user.
    """
    try:
        return json.loads(path.read_bytes()) if (path := config.keyring_path("local")) else []
    except OSError, ValueError:
        return []


def _listed_keys(client: Client) -> list[str]:
    """Ask the pool for its keys. The one with which most members encrypt is first."""
    try:
        pool = client.get("/v1/operator/keyring", {"local-only": "true"}).objects()[0]
    except ApiError as error:
        if "encryption not enabled" in str(error):
            raise CommandError("this pool has no gossip key, and an invitation needs one") from None
        raise CommandError(f"cannot tell which key is in use: {error}") from None
    primary = pool.get("PrimaryKeys") or {}
    return sorted(pool["Keys"], key=lambda key: -primary.get(key, 0))


COMMAND = Command(
    "invite",
    "[options]",
    "Prints one line for `gossip init -invitation` on another machine. It holds the datacenter, the "
    f"gossip key that is in use now, up to {MAX_SEEDS} live members as seeds, and the receivers of "
    "notifications in the agent's configuration files. The agent must run.\n\n"
    "The line is a secret, and valid for any number of machines until the key is rotated. It carries "
    "no handler, no command, and no receiver that uses a local file.",
    flags=(
        Flag("dir", f"Folder with the agent's settings (default {CONFIG_DIR}).", value="path"),
        FORMAT,
    ),
    examples=(
        (
            "gossip invite | ssh web-2 sudo gossip init -invitation=-",
            "As root, add the machine web-2 to the pool.",
        ),
    ),
    run=run,
    not_empty=(
        NotEmpty(
            "dir",
            f"It could have invited to the wrong pool. For the pool of {CONFIG_DIR}, leave the flag out",
        ),
    ),
)
