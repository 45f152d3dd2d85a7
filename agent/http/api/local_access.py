"""ACL rules for the services and checks of this agent.

A check belongs to its service, if it has one, and otherwise to the node. A registration also needs
permission for the entries it replaces, or a token could take over a service by reusing its ID.
"""

lazy from collections.abc import Iterable

from agent.acl.needs import to_write
from agent.acl.rights import Need, Rights
from agent.config.rule_language import Policy
from agent.decode import Body
from agent.http.access import own_node
from agent.http.endpoint import Access
from agent.http.error_responses import HttpError
from agent.model.definitions import CheckDefinition, check_definition, service_definition
lazy from agent.http.endpoint import Call
lazy from agent.model.entries import CheckEntry

__all__ = [
    "CHANGE_CHECK",
    "CHANGE_SERVICE",
    "LIST_CHECKS",
    "MAX_BODY",
    "READ_SERVICE",
    "REGISTER_CHECK",
    "REGISTER_SERVICE",
]

MAX_BODY = 64 * 1024
"""Maximum size of a registration in bytes. Realistic ones have a few kilobytes."""


async def _register_service(call: Call, _rights: Rights) -> list[Need]:
    definition = service_definition(Body.parse(await call.read_body(MAX_BODY)))
    old = call.agent.local.services.get(definition.service.id)
    replaced = [to_write(old.entry)] if old else []
    return [to_write(definition.service), *replaced, *_replace_checks(call, definition.checks)]


async def _register_check(call: Call, _rights: Rights) -> list[Need]:
    definition = check_definition(Body.parse(await call.read_body(MAX_BODY)))
    service = call.agent.local.services.get(definition.service_id)
    owner = to_write(service.entry) if service else Need("node", Policy.WRITE, own_node(call))
    return [owner, *_replace_checks(call, [definition])]


def _replace_checks(call: Call, new: Iterable[CheckDefinition]) -> list[Need]:
    return [to_write(old.entry) for check in new if (old := call.agent.local.checks.get(check.id))]


async def _change_service(call: Call, _rights: Rights) -> list[Need]:
    service = call.agent.local.services.get(call.rest)
    if service is None:
        raise HttpError(500, f'Unknown service {{"{call.rest}" {{}}}}')
    return [to_write(service.entry)]


async def _change_check(call: Call, _rights: Rights) -> list[Need]:
    check = call.agent.local.checks.get(call.rest)
    if check is None:
        raise HttpError(500, f'Unknown check "{call.rest}"')
    return [to_write(check.entry)]


async def _read_service(call: Call, _rights: Rights) -> list[Need]:
    service = call.agent.local.services.get(call.rest)
    return [Need("service", Policy.READ, service.entry.service)] if service else []


def _shows_check(rights: Rights, check: CheckEntry) -> bool:
    return rights.grants(to_write(check)._replace(level=Policy.READ))


REGISTER_SERVICE = Access(_register_service, explains=True, text="service:write")
REGISTER_CHECK = Access(_register_check, explains=True, text="service:write or node:write")
CHANGE_SERVICE = Access(_change_service, explains=True, text="service:write")
CHANGE_CHECK = Access(_change_check, explains=True, text="service:write or node:write")
READ_SERVICE = Access(_read_service, text="service:read")
LIST_CHECKS = Access(shows=_shows_check, text="read per item")
