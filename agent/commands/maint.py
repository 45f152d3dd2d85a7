"""``gossip maint``: control maintenance mode for the node or a service."""

lazy from typing import Any

from agent.commands.support.base import HTTP_FLAGS, Command, CommandError, no_args, printable
from agent.commands.support.client import ApiError, segment
from agent.commands.support.empty_values import NotEmpty, named_agent
from agent.commands.support.requests import heading, known, unknown
from agent.flags import Flag
lazy from agent.commands.support.base import Context

__all__ = ["COMMAND"]

NODE = "_node_maintenance"
NOT_FOUND = 404
SERVICE = "_service_maintenance:"


def run(context: Context) -> int:
    """Enable, disable or show maintenance mode."""
    no_args(context)
    flags = context.flags
    enable, service = flags.on("enable"), flags.text("service")
    if enable and flags.on("disable"):
        raise CommandError("Only one of -enable or -disable may be provided")
    if not enable and flags.text("reason"):
        raise CommandError("Reason may only be provided with -enable")
    hold = flags.text("for")
    if hold and (service or not enable):
        raise CommandError("-for may only be provided with -enable, and without -service")
    if not enable and not flags.on("disable"):
        if service:
            raise CommandError("Service requires either -enable or -disable")
        return _show(context)
    if hold:
        return _hold(context, hold)
    return _switch(context, service, enable=enable)


def _hold(context: Context, duration: str) -> int:
    """Enable maintenance of the node, and hold back the notifications about it."""
    query = {"enable": "true", "reason": context.flags.text("reason"), "for": duration}
    with heading("Error enabling node maintenance"):
        response = context.client().put("/v1/agent/maintenance", query)
        answer = response.json() if response.body else None
    if not isinstance(answer, dict) or "HeldFor" not in answer:
        raise CommandError(
            "Node maintenance is now enabled, but notifications are not held back: "
            "this agent does not support -for"
        )
    context.print_result(
        f"Node maintenance is now enabled, and notifications are held back for {duration}",
        {"Service": "", "Maintenance": True, "HeldFor": answer["HeldFor"]},
    )
    return 0


def _switch(context: Context, service: str, *, enable: bool) -> int:
    what = "service" if service else "node"
    path = (
        f"/v1/agent/service/maintenance/{segment(service)}" if service else "/v1/agent/maintenance"
    )
    query: dict[str, object] = {"enable": "true" if enable else "false"}
    if enable:
        query["reason"] = context.flags.text("reason")
    with heading(f"Error {'enabling' if enable else 'disabling'} {what} maintenance"):
        client = context.client()
        try:
            client.put(path, query)
        except ApiError as error:
            if error.status == NOT_FOUND and (there := known(client, "/v1/agent/services")):
                raise CommandError(
                    unknown("service", service, there, "gossip services list")
                ) from None
            raise
    if context.json:
        context.print_json({"Service": service, "Maintenance": enable})
        return 0
    state = "enabled" if enable else "disabled"
    of = f' for "{printable(service)}"' if service else ""
    context.print(f"{what.capitalize()} maintenance is now {state}{of}")
    return 0


def _show(context: Context) -> int:
    with heading("Error querying maintenance"):
        response = context.client().get("/v1/agent/checks")
        checks = response.json()
        if not isinstance(checks, dict) or not all(isinstance(c, dict) for c in checks.values()):
            raise ApiError(f"the answer of {response.address} is not a list of checks")
    node = checks.get(NODE)
    services = [check for key, check in sorted(checks.items()) if key.startswith(SERVICE)]
    if context.json:
        context.print_json(
            {
                "Node": None if node is None else node.get("Notes"),
                "Services": {str(one.get("ServiceID")): one.get("Notes") for one in services},
            }
        )
        return 0
    if node is not None:
        _print_block(context, "Node", "Name:  ", node.get("Node"), node)
    for one in services:
        _print_block(context, "Service", "ID:    ", one.get("ServiceID"), one)
    return 0


def _print_block(
    context: Context, title: str, key: str, name: object, check: dict[str, Any]
) -> None:
    reason = printable(str(check.get("Notes", "")))
    context.print(f"{title}:\n  {key} {printable(str(name))}\n  Reason: {reason}\n")


COMMAND = Command(
    "maint",
    "[options]",
    "Puts the node, or one of its services, into maintenance mode by adding a critical check. "
    "The check survives restarts until it is disabled. Without -enable or -disable, shows the "
    "current maintenance.",
    flags=(
        Flag("enable", "Begin maintenance."),
        Flag("disable", "End maintenance."),
        Flag(
            "for",
            "Also hold back notifications about this node for so long, even if it stops. At most "
            "23h. Maintenance itself lasts until -disable.",
            value="duration",
        ),
        Flag("reason", "Reason to show in the check, instead of a default message.", value="text"),
        Flag("service", "ID of a service (default: the whole node).", value="id"),
        *HTTP_FLAGS,
    ),
    examples=(
        ('gossip maint -enable -reason="new disk"', "Take this node out of service."),
        ("gossip maint -enable -for=2h", "Also alert nobody about it for two hours."),
        ("gossip maint -disable", "Return it to service."),
        ("gossip maint -enable -service=web1", "Take one service instance out."),
        ("gossip maint", "Show the current maintenance and its reasons."),
    ),
    run=run,
    not_empty=(
        NotEmpty(
            "service",
            "It would have applied to the whole node. For that, leave the flag out",
            when=lambda flags: flags.on("enable") or flags.on("disable"),
        ),
        NotEmpty(
            "for",
            "It would have held back no notification. Give a duration such as 2h, or leave the flag out",
        ),
        named_agent("begun maintenance at", when=lambda flags: flags.on("enable")),
    ),
)
