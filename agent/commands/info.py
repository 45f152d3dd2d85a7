"""``gossip info``: the counters of the agent, section by section."""

from agent.commands.support.base import HTTP_FLAGS, Command, no_args, printable
from agent.commands.support.client import ApiError
from agent.commands.support.requests import heading
lazy from agent.commands.support.base import Context
lazy from agent.commands.support.client import Client

__all__ = ["COMMAND"]


def run(context: Context) -> int:
    """Print ``Stats`` of the agent."""
    no_args(context)
    with heading("Error querying agent"):
        client = context.client()
        response = client.get("/v1/agent/self")
        document = response.json()
        stats = document.get("Stats") if isinstance(document, dict) else None
        if not isinstance(stats, dict) or not all(isinstance(s, dict) for s in stats.values()):
            raise ApiError(f"the answer of {response.address} has no Stats")
    if "etcd_reloads" in stats.get("catalog", {}):
        stats["servers"] = _server_health(client)
    if context.json:
        context.print_json(stats)
        return 0
    for section, values in sorted(stats.items()):
        context.print(f"{printable(section)}:")
        for key, value in sorted(values.items()):
            context.print(f"\t{printable(key)} = {printable(str(value))}")
    return 0


def _server_health(client: Client) -> dict[str, str]:
    """Summarize the servers and etcd members, one line each."""
    try:
        health = client.request("GET", "/v1/operator/autopilot/health", accept=429).json()
    except ApiError as error:
        return {"error": str(error)}
    lines = {
        "healthy": str(health["Healthy"]).lower(),
        "failure_tolerance": str(health["FailureTolerance"]),
    }
    newest = max((one["LastIndex"] for one in health["Servers"]), default=0)
    for one in health["Servers"]:
        role = "leader" if one["Leader"] else "follower"
        behind = newest - one["LastIndex"]
        state = f"{role}, {behind} writes behind, last contact {one['LastContact']}"
        lines[f"server {one['Name']}"] = one.get("Problem") or (
            state if one["LastIndex"] else f"unavailable, {one['SerfStatus']} in gossip"
        )
    for one in health["Etcd"]:
        role = "leader" if one["Leader"] else "follower"
        # Without a version, etcd has denied the member's status, and so its role is unknown.
        lines[f"etcd {one['Address']}"] = one["Problem"] or (role if one["Version"] else "healthy")
    return lines


COMMAND = Command(
    "info",
    "[options]",
    "Shows the agent's counters, for operators and bug reports.\n\n"
    "Each number is a total since the agent started or a current count. member_time, "
    "event_time and query_time are Lamport clocks; health_score is 0 while the agent keeps up.",
    flags=HTTP_FLAGS,
    examples=(
        ("gossip info", "Show everything."),
        ("gossip info -format json", "Print the counters as JSON."),
    ),
    run=run,
)
