"""``gossip members -at-least``: its flags, and the wait for enough members.

The command counts the member list itself. Consul would ignore a parameter that asks it to count,
and its 200 would look like success.
"""

import time
lazy from collections.abc import Callable
lazy from typing import Any

from agent.commands.support.client import ApiError
from agent.commands.support.requests import WAIT, is_transient
from agent.durations import parse_duration
from agent.flags import UsageError
from agent.watches.pacing import pause_after
lazy from agent.commands.support.base import Context
lazy from agent.commands.support.client import Client
lazy from agent.flags import ParsedFlags

__all__ = ["read_goal", "wait_for_list"]

PATH = "/v1/agent/members"
RETRY_INTERVAL = 0.25
"""Seconds between attempts to reach an agent that is not up."""
ANSWER_MARGIN = 10.0
"""Seconds that an answer may take beyond its wait."""


def read_goal(flags: ParsedFlags) -> tuple[int, float]:
    """Return -at-least and the seconds of -wait, each 0 if absent. Raise `UsageError`."""
    if "at-least" not in flags.values:
        if "wait" in flags.values:
            raise UsageError(["-wait needs -at-least, the number of members to wait for"])
        return 0, 0.0
    if flags.on("watch") or flags.on("agreement"):
        raise UsageError(["-at-least cannot be combined with -watch or -agreement"])
    if (at_least := flags.values["at-least"]) < 1:
        raise UsageError(["flag -at-least: it must be 1 or more"])
    text = flags.text("wait", "0")
    try:
        seconds = parse_duration(text)
    except ValueError:
        seconds = -1.0
    if seconds < 0:
        raise UsageError([f'flag -wait: "{text}" is not a duration such as 30s'])
    return at_least, seconds


def wait_for_list(
    context: Context,
    client: Client,
    query: dict[str, object],
    is_enough: Callable[[list[dict[str, Any]]], bool],
    seconds: float,
) -> list[dict[str, Any]]:
    """Return the first member list that is enough, or the one after `seconds`.

    It uses blocking queries. Consul's list has no index, so only there it asks once a second.

    Raises:
        ApiError: the agent refuses the request, or does not answer when the time is over.
    """
    deadline = time.monotonic() + seconds
    index, is_lost = 0, False
    client.follows = True
    while True:
        started = time.monotonic()
        wait = min(max(deadline - started, 0.0), WAIT)
        # A wait of 0 would mean the agent's default.
        blocking = {"index": index, "wait": f"{wait + 0.001:.3f}s"} if index else {}
        try:
            response = client.get(PATH, query | blocking, timeout=wait + ANSWER_MARGIN)
        except ApiError as error:
            if not is_transient(error) or time.monotonic() >= deadline:
                raise
            if not is_lost:
                context.note(f"{error}; trying again")
            index, is_lost, pause = 0, True, RETRY_INTERVAL
        else:
            members = response.objects()
            if is_enough(members) or time.monotonic() >= deadline:
                return members
            pause = pause_after(response.index, index, time.monotonic() - started)
            index, is_lost = response.index, False
        time.sleep(max(min(pause, deadline - time.monotonic()), 0.0))
