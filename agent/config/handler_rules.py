"""Warnings about handlers that are defined twice, as by a copy of a configuration file.

They name only the events, because a command, a URL or a key may hold a secret.
"""

from collections import Counter
lazy from collections.abc import Iterator

lazy from agent.config.derived import UncheckedConfig

__all__ = ["identical_handlers"]

MAX_SHOWN = 60
"""Characters of a filter or an event's name that a warning shows."""
_ADVICE = "and each of them runs: look for a copy of a configuration file"


def identical_handlers(config: UncheckedConfig) -> Iterator[str]:
    """Yield a warning for each group of identical handlers or watches."""
    for entry, count in Counter(config.event_handlers).items():
        if count > 1:
            filters, has_filters, _ = entry.partition("=")
            events = repr(filters[:MAX_SHOWN]) if has_filters and filters else "all events"
            yield f"event_handlers has {count} identical handlers for {events}, {_ADVICE}"
    for plan, count in Counter(config.watches).items():
        if count > 1:
            name = plan.filters[0].name if plan.filters else dict(plan.query).get("name", "")
            subject = f" for {name[:MAX_SHOWN]!r}" if name else ""
            yield f"watches has {count} identical {plan.kind} watches{subject}, {_ADVICE}"
