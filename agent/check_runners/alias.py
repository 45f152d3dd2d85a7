"""The alias check: mirrors the worst status among the checks of a service or node.

Node checks count for each of the node's services. Other alias checks are ignored, because two of
them could keep each other critical forever.

An alias must not read for the client that registered it. With ACLs, it quotes the checks of its own
service, and those that its token may read. With one of ``http_tokens``, it quotes only the former.
It still mirrors any status, or it would take a working service out of DNS.
"""

import json
from typing import NamedTuple
from urllib.parse import quote
lazy from collections.abc import Awaitable, Callable, Iterable

from agent.check_runners.periodic import Result
from agent.model.entries import Status
lazy from agent.forward.messages import Answer
lazy from agent.model.definitions import CheckDefinition

__all__ = ["ALIAS", "Aliased", "ask_catalog", "judge"]

ALIAS = "alias"
"""The kind of these checks."""
_FROM_WORST = (Status.CRITICAL, Status.UNKNOWN, Status.WARNING)


class Aliased(NamedTuple):
    """The fields of another check that an alias check reads."""

    name: str
    status: Status
    output: str
    service_id: str
    kind: str
    service_name: str = ""


def judge(
    check: CheckDefinition,
    node: str,
    services: Iterable[str],
    found: Iterable[Aliased],
    may_read: Callable[[Aliased], bool] = lambda _: True,
) -> Result:
    """Compute an alias check's result from the target node's service IDs and checks.

    `may_read` applies the alias's ACL token, unless the catalog has already done so.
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
                if not _may_quote(check, one, may_read):
                    return Result(worst, "Aliased check failing")
                return Result(worst, f'Aliased check "{one.name}" failing: {one.output}')
    return Result(Status.PASSING, "All checks passing." if relevant else "No checks found.")


def _may_quote(
    check: CheckDefinition, aliased: Aliased, may_read: Callable[[Aliased], bool]
) -> bool:
    if not check.alias_node and aliased.service_id == check.service_id:
        return True  # both checks have the same readers
    has_http_token = check.registrant is not None and bool(check.registrant.token)
    return not has_http_token and may_read(aliased)


async def ask_catalog(
    check: CheckDefinition, ask: Callable[[str, str], Awaitable[Answer]], service_token: str = ""
) -> Result:
    """Evaluate an alias of another node. `ask(target, token)` runs a GET inside the agent.

    The catalog silently omits what a token may not read, so one token could miss a failure that the
    other sees. A check without a token therefore judges all that the default token and
    `service_token` may read. Its own token stands alone, since it may be narrow on purpose.
    """
    node = check.alias_node
    tokens = dict.fromkeys([check.token, check.token or service_token])
    views = [await _read_node(node, token, ask) for token in tokens]
    accepted = [view for view in views if view.status != 403]
    for view in accepted or views:
        if view.status != 200:
            return Result(Status.CRITICAL, f"the catalog does not answer: status {view.status}")
    if all(view.services is None for view in accepted):
        return Result(Status.CRITICAL, f"Node {node} is not in the catalog")
    services = [service for view in accepted for service in view.services or ()]
    return judge(check, node, services, (one for view in accepted for one in view.checks))


class _View(NamedTuple):
    """What one token reads of a node. `services` is None if it does not see the node."""

    status: int
    services: Iterable[str] | None = None
    checks: Iterable[Aliased] = ()


async def _read_node(node: str, token: str, ask: Callable[[str, str], Awaitable[Answer]]) -> _View:
    answers = []
    for path in ("catalog/node", "health/node"):
        answer = await ask(f"/v1/{path}/{quote(node, safe='')}", token)
        if answer.status != 200:
            return _View(answer.status)
        answers.append(json.loads(answer.body))
    known, checks = answers
    if known is None:
        return _View(200)
    found = [
        Aliased(one["Name"], Status(one["Status"]), one["Output"], one["ServiceID"], one["Type"])
        for one in checks
    ]
    return _View(200, known["Services"], found)
