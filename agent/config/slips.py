"""Warnings about values that are valid, but cannot do what their author meant.

They are not refused, because the agent can run with them.
"""

lazy from collections.abc import Iterator

lazy from agent.config.derived import UncheckedConfig

__all__ = ["slips"]


def slips(config: UncheckedConfig) -> list[str]:
    """Return the warnings. All are about reloadable settings, so a reload shows them too."""
    return [*_bare_durations(config), *_unmatchable_origins(config)]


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
