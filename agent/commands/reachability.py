"""``gossip reachability``: test whether every live member answers."""

from collections import Counter

from agent.commands.query import send_query
from agent.commands.support.base import HTTP_FLAGS, Command, CommandError, no_args, printable
from agent.commands.support.requests import heading
from agent.flags import Flag
lazy from agent.commands.support.base import Context

__all__ = ["COMMAND"]

ALIVE = 1  # Serf's status code, as the API shows it
HIDDEN = "(hidden)"  # the sender, if the token may not read it


def run(context: Context) -> int:
    """Ping all members with a query. Return 1 unless the acks match the live members."""
    no_args(context)
    with heading("Error testing reachability"):
        client = context.client()
        members = client.get("/v1/agent/members").objects()
        replies = send_query(client, "_serf_ping", {"ack": ""})["Replies"]
    live = {str(member.get("Name")) for member in members if member.get("Status") == ALIVE}
    acks = Counter(str(reply.get("From")) for reply in replies if reply.get("Type") == "ack")
    if HIDDEN in acks:
        raise CommandError("Error testing reachability: the token needs node:read on all members")
    missing, unknown = sorted(live - acks.keys()), sorted(acks.keys() - live)
    reached = not missing and not unknown
    if context.json:
        context.print_json(
            {"OK": reached, "Live": sorted(live), "Acks": sorted(acks), "Missing": missing}
        )
        return 0 if reached else 1
    context.print("Starting reachability test...")
    if context.flags.on("verbose"):
        for name in acks:
            context.print(printable(f"\tAck from '{name}'".expandtabs(4)))
    if reached:
        context.print("Successfully contacted all live nodes")
        return 0
    if missing:
        context.print(f"Failed to contact all live nodes! Acks: {len(acks)} Live: {len(live)}")
    else:
        context.print(f"Received more acks than live nodes! Acks: {len(acks)} Live: {len(live)}")
    for title, names in (("Missing", missing), ("Not alive here", unknown)):
        if names:
            context.print(printable(f"{title}: {', '.join(names)}"))
    return 1


COMMAND = Command(
    "reachability",
    "[options]",
    "Sends a query that every member acknowledges, and compares the acknowledgements with the "
    "live members. Exits with 1 if they differ. Missing ones point to packet loss or a "
    "firewall.",
    flags=(Flag("verbose", "Show every acknowledgement."), *HTTP_FLAGS),
    examples=(("gossip reachability", "Test the cluster."),),
    run=run,
)
