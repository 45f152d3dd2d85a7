"""Secrets in the definitions of services, checks, watches and receivers."""

lazy from collections.abc import Iterable, Iterator

from agent.secrets.credentials import credentials
from agent.secrets.in_urls import url_secrets
lazy from agent.model.definitions import CheckDefinition, ServiceDefinition
lazy from agent.model.receivers import Receiver
lazy from agent.model.watches import HttpHandler, Plan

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
