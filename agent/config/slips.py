"""Warnings about values that are valid, but cannot do what their author meant.

They are not refused, because the agent can run with them.
"""

lazy from collections.abc import Iterator

lazy from agent.config.derived import UncheckedConfig

__all__ = ["slips"]

MAX_SHOWN = 60
"""Characters of an event's name that a warning shows."""


def slips(config: UncheckedConfig) -> list[str]:
    """Return the warnings. All are about reloadable settings, so a reload shows them too."""
    return [*_bare_durations(config), *_unmatchable_origins(config), *_starred_names(config)]


def _bare_durations(config: UncheckedConfig) -> Iterator[str]:
    of_services = (check for service in config.services for check in service.checks)
    for check in (*config.checks, *of_services):
        for key, number in check.bare_numbers:
            yield (
                f"check {check.id!r}: {key} = {number} has no unit, so it counts nanoseconds."
                f' For seconds, write "{number}s"'
            )


def _unmatchable_origins(config: UncheckedConfig) -> Iterator[str]:
    for origin in config.http_config.allow_origins:
        if "*" in origin:
            remedy = "there are no wildcards, so list each site with its port"
        elif not origin.isascii():
            remedy = "write the name in punycode (xn--), as a browser sends it"
        else:
            continue
        yield f"http_config.allow_origins: {origin!r} matches no page; {remedy}"


def _starred_names(config: UncheckedConfig) -> Iterator[str]:
    names = []
    for plan in config.all_watches:
        names += [one.name for one in plan.filters]
        if plan.kind == "event":
            names.append(dict(plan.query).get("name", ""))
    for name in dict.fromkeys(names):
        if "*" in name:
            yield (
                f"a handler for {name[:MAX_SHOWN]!r} gets only events with exactly that name,"
                " because * is no wildcard; list each name, or leave the name out to get all"
            )
