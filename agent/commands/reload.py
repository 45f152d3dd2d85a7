"""``gossip reload``: make the agent read its configuration again."""

from agent.commands.support.base import HTTP_FLAGS, Command, no_args, printable
from agent.commands.support.requests import heading
lazy from agent.commands.support.base import Context

__all__ = ["COMMAND"]


def run(context: Context) -> int:
    """Request a reload and wait for it to finish."""
    no_args(context)
    with heading("Error reloading"):
        answer = context.client().put("/v1/agent/reload")
    if warning := answer.headers.get("X-Reload-Warning"):
        context.note(printable(f"Warning: {warning}"))
    named = answer.headers.get("X-Restart-Needed", "")
    restart = named.split(", ") if named else []
    if context.json:
        context.print_json({"Reloaded": True, "RestartNeeded": restart})
        return 0
    context.print("Configuration reload triggered")
    for key in restart:
        context.print(f"Restart needed: {key}")
    return 0


COMMAND = Command(
    "reload",
    "[options]",
    "Makes the agent reread its files and apply the reloadable settings, such as tags, log "
    "level, join addresses, timeouts, HTTP rules and limits, and tokens. Changed settings that "
    "need a restart are listed. An invalid configuration changes nothing. It warns if the "
    "reload turns a protection off, or drops events that waited for a handler.",
    flags=HTTP_FLAGS,
    examples=(("gossip reload", "Apply changes to the configuration files."),),
    run=run,
)
