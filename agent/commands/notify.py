"""``gossip notify -test``: send a test message to the agent's receivers."""

from agent.commands.support.base import HTTP_FLAGS, Command, CommandError, no_args, printable
from agent.commands.support.requests import heading
from agent.flags import Flag, UsageError
lazy from agent.commands.support.base import Context

__all__ = ["COMMAND"]


def run(context: Context) -> int:
    """Print the result for each receiver. Return 1 unless all took the message."""
    no_args(context)
    if not context.flags.on("test"):
        raise UsageError(["flag -test is required: it sends a message to every receiver"])
    with heading("Error sending a test message"):
        results = context.client().put("/v1/agent/notify/test").objects()
    if not results:
        raise CommandError("The agent has no receiver. Give it one with -notify=URL.")
    if context.json:
        context.print_json(results)
    else:
        for one in results:
            outcome = f"failed: {one['Error']}" if one.get("Error") else "delivered"
            context.print(printable(f"{one.get('Host')} ({one.get('Format')}): {outcome}"))
            if one.get("Body"):
                context.print(printable(f"  It answered: {one['Body']}"))
    return 1 if any(one.get("Error") for one in results) else 0


COMMAND = Command(
    "notify",
    "-test [options]",
    "Makes the agent send a test message to each receiver of its `notify` setting, and prints "
    "the results, with the start of a refusal. Exits with 1 if one fails, or if there is none.",
    flags=(Flag("test", "Send the test message."), *HTTP_FLAGS),
    examples=(("gossip notify -test", "Check that notifications arrive."),),
    run=run,
)
