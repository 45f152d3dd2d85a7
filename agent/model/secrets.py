"""Secrets in the definitions of services, checks, watches and receivers."""

from __future__ import annotations

from typing import TYPE_CHECKING

from agent.secrets.credentials import credentials
from agent.secrets.in_urls import url_secrets
lazy from agent.model.watches import HttpHandler

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from agent.model.definitions import CheckDefinition, ServiceDefinition
    from agent.model.receivers import Receiver
    from agent.model.watches import Plan

__all__ = ["secrets_in"]


def secrets_in(
    services: Iterable[ServiceDefinition] = (),
    checks: Iterable[CheckDefinition] = (),
    watches: Iterable[Plan] = (),
    notify: Iterable[Receiver] = (),
) -> Iterator[str]:
    """Tokens, credentials in headers, and secrets in URLs; some may be empty."""
    for service in services:
        yield service.token
        yield from secrets_in(checks=service.checks)
    for check in checks:
        yield check.token
        yield from credentials((k, v) for k, values in check.headers.items() for v in values)
        yield from url_secrets(check.url)
    for plan in watches:
        yield plan.token
        if isinstance(plan.handler, HttpHandler):
            yield from credentials(plan.handler.headers)
            yield from url_secrets(plan.handler.url)
    for receiver in notify:
        yield receiver.url
        yield from credentials(receiver.headers)
