"""A check that repeats what the checks of a service or of a node say: the worst of them.

Checks of the node count for each of its services. Other alias checks do not, or two could keep each other
critical for ever.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import quote

from agent.check_runners.periodic import Result
from agent.store.entries import Status

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable

    from agent.catalog.definitions import CheckDefinition
    from agent.forward.messages import Answer

__all__ = ["ALIAS", "Aliased", "ask_catalog", "judge"]

ALIAS = "alias"
"""The kind of these checks."""
_FROM_WORST = (Status.CRITICAL, Status.UNKNOWN, Status.WARNING)


class Aliased(NamedTuple):
    """What an alias check looks at of another check."""

    name: str
    status: Status
    output: str
    service_id: str
    kind: str


def judge(
    check: CheckDefinition, node: str, services: Iterable[str], found: Iterable[Aliased]
) -> Result:
    """What an alias check says.

    Args:
        check: of the kind ``alias``.
        node: name of the node that it is about.
        services: IDs of the services there.
        found: all checks there.
    """
    service = check.alias_service
    if service and service not in services:
        return Result(Status.CRITICAL, f"Service {service} could not be found on node {node}")
    relevant = [
        one
        for one in found
        if one.kind != ALIAS and (not service or one.service_id in {"", service})
    ]
    for status in _FROM_WORST:
        for one in relevant:
            if one.status is status:
                worst = Status.WARNING if status is Status.WARNING else Status.CRITICAL
                return Result(worst, f'Aliased check "{one.name}" failing: {one.output}')
    return Result(Status.PASSING, "All checks passing." if relevant else "No checks found.")


async def ask_catalog(
    check: CheckDefinition, ask: Callable[[str, str], Awaitable[Answer]]
) -> Result:
    """The same for another node, as the catalog knows it.

    Args:
        check: of the kind ``alias``.
        ask: answers a GET of a path and query, with a token, on behalf of the agent.
    """
    node, answers = check.alias_node, []
    for path in ("catalog/node", "health/node"):
        answer = await ask(f"/v1/{path}/{quote(node, safe='')}", check.token)
        if answer.status != 200:
            return Result(Status.CRITICAL, f"the catalog does not answer: status {answer.status}")
        answers.append(json.loads(answer.body))
    known, checks = answers
    if known is None:
        return Result(Status.CRITICAL, f"Node {node} is not in the catalog")
    found = (
        Aliased(one["Name"], Status(one["Status"]), one["Output"], one["ServiceID"], one["Type"])
        for one in checks
    )
    return judge(check, node, known["Services"], found)
