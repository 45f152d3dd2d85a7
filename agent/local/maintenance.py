"""Maintenance mode: a critical check that takes a node or service out of rotation."""

import logging

from agent.logs.lines import Value
from agent.model.definitions import MAINTENANCE, NODE_CHECK, SERVICE_CHECK, CheckDefinition
from gossip.errors import GossipError
lazy from agent.local.state import LocalState

__all__ = [
    "NODE_CHECK",
    "NO_REASON",
    "SERVICE_CHECK",
    "UnknownServiceError",
    "maintain_node",
    "maintain_service",
]

log = logging.getLogger(__name__)

NO_REASON = "Maintenance mode is enabled for this {}, but no reason was provided. This is a default message."


class UnknownServiceError(GossipError):
    """There is no service with this ID."""


async def maintain_node(
    state: LocalState, *, enable: bool, reason: str = "", token: str = ""
) -> None:
    """Enable or disable maintenance of the node. Idempotent, so the first `reason` stays.

    Raises:
        GossipError: the change could not be saved.
    """
    await _maintain(state, NODE_CHECK, "node", "", enable=enable, reason=reason, token=token)


async def maintain_service(
    state: LocalState, service_id: str, *, enable: bool, reason: str = "", token: str = ""
) -> None:
    """Enable or disable maintenance of a service. Idempotent.

    Raises:
        UnknownServiceError: there is no service with this ID.
        GossipError: the change could not be saved.
    """
    if service_id not in state.services:
        raise UnknownServiceError(f'No service registered with ID "{service_id}"')
    check_id = f"{SERVICE_CHECK}{service_id}"
    await _maintain(
        state, check_id, "service", service_id, enable=enable, reason=reason, token=token
    )


async def _maintain(
    state: LocalState,
    check_id: str,
    what: str,
    service_id: str,
    *,
    enable: bool,
    reason: str,
    token: str,
) -> None:
    if enable == (state.checks.get(check_id) is not None):
        return
    if enable:
        await state.register_check(
            CheckDefinition(
                id=check_id,
                name=f"{what.capitalize()} Maintenance Mode",
                kind=MAINTENANCE,
                notes=reason or NO_REASON.format(what),
                service_id=service_id,
                token=token,
            )
        )
    else:
        await state.deregister_check(check_id)
    log.info(
        "maintenance %s what=%s id=%s", "begins" if enable else "ends", what, Value(service_id)
    )
