"""``gossip monitor``: stream the agent's log."""

from agent.commands.support.base import HTTP_FLAGS, Command, no_args, printable
from agent.commands.support.requests import heading
from agent.flags import Flag
lazy from agent.commands.support.base import Context

__all__ = ["COMMAND"]


def run(context: Context) -> int:
    """Print log lines until interrupted. Losing the connection is an error."""
    no_args(context)
    query: dict[str, object] = {"loglevel": context.flags.text("log-level", "INFO")}
    if context.json or context.flags.on("log-json"):
        query["logjson"] = "true"
    with heading("Error monitoring the log"):
        client = context.client()
        context.following = True
        for line in client.lines("/v1/agent/monitor", query):
            context.print(printable(line))
    return 0


COMMAND = Command(
    "monitor",
    "[options]",
    "Streams the agent's log until interrupted. Exits with 1 if the connection is lost, or "
    "its token is destroyed. The level may be more verbose than the agent's own.\n\n"
    "The agent drops lines for a slow reader, and then reports how many.",
    flags=(
        Flag(
            "log-level",
            "Lowest level to show: TRACE, DEBUG, INFO, WARN or ERR (default INFO).",
            value="level",
        ),
        Flag("log-json", "The same as -format=json: a JSON object per line."),
        *HTTP_FLAGS,
    ),
    examples=(
        ("gossip monitor -log-level=debug", "Show debug lines, even if the agent logs at INFO."),
        ("gossip monitor -format json", "A JSON object per line, for a program."),
    ),
    run=run,
)
