"""``gossip force-leave``: put a failed member into the left state."""

from __future__ import annotations

from agent.commands.support.base import HTTP_FLAGS, Command, CommandError
from agent.commands.support.client import segment
from agent.commands.support.requests import heading, known, unknown
from agent.flags import Flag, UsageError

TYPE_CHECKING = False
if TYPE_CHECKING:
    from agent.commands.support.base import Context
    from agent.commands.support.client import Client

__all__ = ["COMMAND"]


def run(context: Context) -> int:
    """Force one member to leave, and print any warning from the agent."""
    if len(context.args) != 1:
        raise UsageError(["a single node name must be specified to force leave"])
    name = context.args[0]
    query: dict[str, object] = {key: "1" for key in ("prune", "wan") if context.flags.on(key)}
    with heading("Error force leaving"):
        client = context.client()
        _check_name(client, name, wan=context.flags.on("wan"))
        response = client.put(f"/v1/agent/force-leave/{segment(name)}", query)
    if remark := response.text.strip():
        context.note(remark)
    if context.json:
        context.print_json({"Node": name})
    return 0


def _check_name(client: Client, name: str, *, wan: bool) -> None:
    """Reject an unknown name, which the agent would accept silently.

    Raises:
        ApiError: the agent does not answer.
        CommandError: the name is neither in the pool nor, for the LAN, in the catalog.
    """
    members = known(client, "/v1/agent/members", {"wan": "1"} if wan else None)
    names = {str(member.get("Name")) for member in members or () if isinstance(member, dict)}
    if not names or name in names:
        return
    if not wan:
        nodes = known(client, "/v1/catalog/nodes")
        listed = {str(node.get("Node")) for node in nodes or () if isinstance(node, dict)}
        if name.lower() in {node.lower() for node in listed}:
            return
        names |= listed
    raise CommandError(
        unknown("node", name, sorted(names), f"gossip members{' -wan' if wan else ''}")
    )


COMMAND = Command(
    "force-leave",
    "[options] name",
    "Puts a failed member into the left state, so that the cluster stops trying to reach it. A "
    "member that is alive after all refutes this and stays.",
    flags=(
        Flag("prune", "Remove the member from the list altogether."),
        Flag("wan", "Act on the WAN pool, where names are node.datacenter."),
        *HTTP_FLAGS,
    ),
    examples=(
        ("gossip force-leave web7", "The machine web7 will not come back."),
        ("gossip force-leave -wan db1.east", "Do the same for a server in another datacenter."),
        ("gossip force-leave -prune web7", "Forget it at once."),
    ),
    run=run,
)
