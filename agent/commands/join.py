"""``gossip join``: make the agent join other members."""

lazy from collections.abc import Sequence

from agent.commands.support.base import HTTP_FLAGS, Command, CommandError, Context, write_error
from agent.commands.support.client import ApiError, segment
from agent.commands.support.requests import heading, with_next_step
from agent.flags import Flag, UsageError
from agent.join_advice import join_advice
lazy from gossip.errors import ConfigError
lazy from gossip.wire.invitation import refuse_invitation

__all__ = ["COMMAND"]


def run(context: Context) -> int:
    """Join each address. At least one must succeed."""
    _check_addresses(context.args)
    query: dict[str, object] = {"wan": "1"} if context.flags.on("wan") else {}
    with heading("Error joining"):
        client = context.client()
    client.warn = None  # whether a warning matters depends on the other addresses
    joined, failures = 0, {}
    warnings: list[str] = []  # of the addresses that are the agent itself
    for address in context.args:
        try:
            response = client.put(f"/v1/agent/join/{segment(address)}", query)
        except ApiError as error:
            step = join_advice(str(error))
            failures[address] = f"{error}; {step}" if step else with_next_step(error)
            if not context.json:
                text = f"Error joining address '{address}': {failures[address]}"
                write_error(text, as_json=False)
        else:
            joined += 1
            if warning := response.headers.get("X-Gossip-Warning"):
                warnings.append(warning)
    if not joined:
        raise CommandError("Failed to join any nodes.", Errors=failures)
    if len(warnings) == joined:  # a shared list of seeds has the agent beside others
        context.note(f"Warning: the join reached no other member: {warnings[0]}")
    if context.json:
        context.print_json({"Joined": joined, "Errors": failures})
    else:
        context.print(f"Successfully joined cluster by contacting {joined} nodes.")
    return 0


def _check_addresses(addresses: Sequence[str]) -> None:
    if not addresses:
        raise UsageError(["at least one address to join must be specified"])
    line = "".join(addresses)  # a shell splits a wrapped invitation into several arguments
    if "invitation" not in line:
        return
    try:
        refuse_invitation(line)  # before any request, whose URL a proxy would log
    except ConfigError as error:
        raise CommandError(f"Error joining: {error}") from None


COMMAND = Command(
    "join",
    "[options] address ...",
    "Makes the agent join the cluster of one or more existing members. Addresses are host, "
    "host:port or [ipv6]:port; the port is that of gossip, by default the agent's own. "
    "Succeeds when at least one address could be joined, "
    "and warns if only the agent itself answered.",
    flags=(Flag("wan", "Join a server to another one in the WAN pool."), *HTTP_FLAGS),
    examples=(
        ("gossip join 10.1.10.12", "Join through one member."),
        ("gossip join -wan 10.2.10.12", "Connect two datacenters."),
        ("gossip join 10.1.10.12:8301 '[2001:db8::7]:8301'", "Try two members."),
    ),
    run=run,
)
