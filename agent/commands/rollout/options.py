"""The flags of a rollout, and the combinations that cannot work."""

from __future__ import annotations

import re
import shlex
from typing import TYPE_CHECKING, Any, NamedTuple
from uuid import UUID

from agent.durations import parse_duration
from agent.events.selectors import FILTERS, MEMBER_SELECTORS
from agent.flags import UsageError

if TYPE_CHECKING:
    from collections.abc import Mapping

    from agent.flags import ParsedFlags

__all__ = ["Options", "read_options", "resuming_command"]


class Options(NamedTuple):
    """How to roll out.

    Attributes:
        may_exist: the user chose the ID, so the rollout may have begun before.
        size: members per batch, or their percentage if it `is_share`.
        wait: seconds for each batch.
        healthy: seconds for which each member must be healthy after its run, or 0.
        selectors: the query parameters that choose the members.
        retains: it becomes the retained event if it succeeds.
    """

    ident: str
    may_exist: bool
    size: int
    is_share: bool
    max_failures: int
    wait: float
    healthy: float
    selectors: dict[str, Any]
    retains: bool = False


def read_options(flags: ParsedFlags, query: Mapping[str, Any], new_id: str) -> Options:
    """Return the options, given the query of a single event, or raise `UsageError`."""
    errors = [
        f"flag -batch cannot be combined with -{flag}"
        for flag in ("serf", "coalesce", "large", "datacenter")
        if flags.on(flag)
    ]
    found = re.fullmatch(r"([0-9]{1,9})(%?)", flags.text("batch").strip())
    size, is_share = (int(found[1]), bool(found[2])) if found else (0, False)
    if not size or (is_share and size > 100):
        errors.append(f'flag -batch: "{flags.text("batch")}" is not a number from 1, or 1% to 100%')
    if (max_failures := flags.values.get("max-failures", 0)) < 0:
        errors.append("flag -max-failures: it cannot be negative")
    try:
        ident = str(UUID(query.get("id", new_id)))
    except ValueError:
        errors.append("flag -id: it has to be a UUID, as from uuidgen")
    healthy = _healthy(flags)
    wait = parse_duration(query["wait"])
    if "wait" not in flags.values:
        wait += healthy
    elif wait <= healthy:
        errors.append("flag -wait: it includes -healthy, so it has to be longer")
    if errors:
        raise UsageError(errors)
    selectors = {key: query[key] for key in (*FILTERS, *MEMBER_SELECTORS) if key in query}
    return Options(
        ident,
        "id" in query,
        size,
        is_share,
        max_failures,
        wait,
        healthy,
        selectors,
        "retain" in query,
    )


def resuming_command(flags: ParsedFlags, options: Options, failures: int) -> str:
    """Return the command that resumes the rollout, without the token.

    It allows for the known `failures`: an older agent that lacks the earlier events takes them for new.
    """
    replaced = {"token", "id", "max-failures"}
    given = [pair for pair in flags.given if pair[0] not in replaced]
    if allowed := max(options.max_failures, failures):
        given.append(("max-failures", allowed))
    words = [f"-{key}" if value is True else f"-{key}={value}" for key, value in given]
    dashes = ["--"] if any(word.startswith("-") for word in flags.args) else []
    return shlex.join(["gossip", "event", *words, f"-id={options.ident}", *dashes, *flags.args])


def _healthy(flags: ParsedFlags) -> float:
    if "healthy" not in flags.values:
        return 0.0
    text = flags.text("healthy")
    try:
        seconds = parse_duration(text)
    except ValueError:
        seconds = 0.0
    if seconds <= 0:
        raise UsageError([f'flag -healthy: "{text}" is not a positive duration such as 30s'])
    return seconds
