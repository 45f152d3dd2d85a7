"""ACL checks. Every route declares an `Access`, and `run_authorized` enforces it.

The agent that runs the handler checks the token. For a forwarded request that is the server, so
coming from a member grants nothing. List handlers call `Call.visible` or `Call.filtered` and never
look at tokens themselves.
"""

from functools import partial
from typing import Any
lazy from collections.abc import Callable

from agent.acl.rights import MANAGE, AclError, Need, Rights
from agent.config.rule_language import Policy
from agent.http.endpoint import Access, Call, Forwards, Reply, Route
from agent.model.entries import DENIED

__all__ = [
    "MANAGEMENT",
    "OPEN",
    "authorize",
    "in_path",
    "lists",
    "may_read",
    "own_node",
    "reads",
    "run_authorized",
    "writes",
    "writes_all",
]


def own_node(call: Call) -> str:
    """Return this agent's node name, for `reads` and `writes`."""
    return call.agent.config.node_name


def may_read(call: Call, member: str) -> bool:
    """Whether the request's token may see a member."""
    return call.rights is None or call.rights.reads("node", member)


def in_path(call: Call) -> str:
    """Return the name that follows the route's path, for `reads` and `writes`."""
    return call.rest


def reads(resource: str, name: Callable[[Call], str] = lambda _: "") -> Access:
    """Require the permission to read one resource."""
    return _requiring(lambda call: Need(resource, Policy.READ, name(call)), f"{resource}:read")


def writes(resource: str, name: Callable[[Call], str] = lambda _: "") -> Access:
    """Require the permission to write one resource."""
    return _requiring(lambda call: Need(resource, Policy.WRITE, name(call)), f"{resource}:write")


def writes_all(resource: str) -> Access:
    """Require the permission to write every resource of a kind."""
    need = Need(resource, Policy.WRITE, tree=True)
    return _requiring(lambda _: need, f"{resource}:write for all names")


def _requiring(need: Callable[[Call], Need], text: str) -> Access:
    async def needs(call: Call, _rights: Rights) -> list[Need]:
        return [need(call)]

    return Access(needs, text=text)


OPEN = Access(text="")
"""The token is not checked."""
MANAGEMENT = _requiring(lambda _: MANAGE, "management token")


def lists(resource: str, name: Callable[[Any], str]) -> Access:
    """Leave out the items that the token may not read."""
    return Access(
        shows=lambda rights, item: rights.reads(resource, name(item)),
        text=f"{resource}:read per item",
    )


async def run_authorized(route: Route, call: Call) -> Reply:
    """Check the token of a request, then run the handler.

    Raises:
        AclError: the token is unknown or lacks a permission.
    """
    if route.access is OPEN:
        return await route.handler(call)
    local = route.forwards is Forwards.NEVER
    await authorize(route.access, call, local=local)
    if route.blocks and call.waits:
        # The token may lose rights during the wait, so check it again and repeat the read.
        await route.handler(call)
        call.parameters = {**call.parameters, "index": "", "hash": ""}
        await authorize(route.access, call, local=local)
    return await route.handler(call)


async def authorize(access: Access, call: Call, *, local: bool) -> None:
    """Store the token's rights in the call, or raise `AclError`. `local` routes never forward."""
    if call.own_token is not None:
        rights = call.own_token.rights
    else:
        rights = await call.agent.acl.rights(call.token, local=local)
    for need in await access.needs(call, rights) if access.needs else ():
        if not rights.grants(need):
            text = f"{DENIED}: Missing {need}" if access.explains else DENIED
            raise AclError(text, missing=need.describe())
    call.rights = rights
    call.shows = partial(access.shows, rights) if access.shows and not rights.management else None
