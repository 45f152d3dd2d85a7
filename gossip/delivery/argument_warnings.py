"""Warns of arguments that are accepted but cannot work.

Raising would break the programs that pass them today and do not depend on them.
"""

import inspect
import logging
from contextlib import suppress
from typing import Any, get_args

from gossip.consul_events import FiredEvent
from gossip.events import Event, Gap, OptInEvent, UserEvent
lazy from gossip.delivery.subscriptions import Subscription

__all__ = ["warn_if_generator", "warn_if_silent", "warn_if_starred"]

logger = logging.getLogger(__name__)

_PUBLISHED = get_args(Event | OptInEvent)


def warn_if_silent(subscription: Subscription[Any], *, reads_log: bool) -> None:
    """Warn if a subscription waits for events that no cluster publishes."""
    published = (*_PUBLISHED, Gap) if reads_log else _PUBLISHED
    with suppress(TypeError):  # a protocol with attributes cannot be compared with a class
        if subscription.takes(FiredEvent) and not subscription.takes(UserEvent):
            logger.warning(
                "a subscription never yields a FiredEvent; name UserEvent in kinds and decode it"
                " with read_event, or use on_event"
            )
        elif not any(map(subscription.takes, published)):
            logger.warning(
                "a subscription will yield no event, because kinds has no class of event, such as"
                " UserEvent or MemberJoined"
            )


def warn_if_starred(name: str) -> None:
    """Warn about a handler's event name that looks like a pattern."""
    if "*" in name:
        text = (
            "the handler for %r gets only events with exactly that name, because * is no wildcard"
        )
        logger.warning(text, name)


def warn_if_generator(what: str, name: str, handler: object) -> None:
    """Warn if a call of the handler would only make a generator, which nobody iterates."""
    functions = (handler, type(handler).__call__)
    with suppress(TypeError):  # a mock only claims to be a function
        if any(inspect.isgeneratorfunction(f) or inspect.isasyncgenfunction(f) for f in functions):
            logger.warning("%s for %r contains yield, so its body will never run", what, name)
