"""``/v1/agent/ready``: the route of a readiness probe, which can also wait for members."""

import asyncio
from functools import partial
lazy from collections.abc import Callable

from agent.durations import parse_duration
from agent.http.access import OPEN, authorize
from agent.http.api.lost_conditions import refuse_slips, refuse_tag_keys
from agent.http.api.member_selection import (
    EXACT_SELECTORS,
    READS_MEMBERS,
    MemberSelection,
    positive_number,
    refuse_if_list_is_blocked,
)
from agent.http.api.slips import is_known_tag
from agent.http.api.unknown_parameters import unknown_headers, unknown_names
from agent.http.endpoint import Call, Methods, Reply, Route, Variant
from agent.http.error_responses import HttpError, escaped
from agent.http.query import MAX_WAIT, blocking
from agent.pools.headcount import Headcount
from gossip.errors import GossipError
from gossip.events import MemberStatus
lazy from agent.pools.pool import Pool
lazy from gossip.events import Member

__all__ = ["routes", "why_not_ready"]

PATH = "/v1/agent/ready"
NOT_READY = "Not ready: this agent has not met another member"
MAX_AT_LEAST = 1_000_000
LONE_INTERVAL = 0.25
"""Seconds between looks whether a lone agent is ready. A lookup of its seeds ends without a notice."""
_COUNTING = frozenset({"at-least", "wait", *EXACT_SELECTORS})


def routes() -> tuple[Route, ...]:
    """Return the routes."""
    counting = Route(
        PATH,
        Methods.READ,
        ready_with_members,
        READS_MEMBERS,
        check=refuse_if_list_is_blocked,
        waits=_wait,
        combines=EXACT_SELECTORS,
    )
    return (Route(PATH, Methods.READ, ready, OPEN, variant=Variant(_COUNTING, counting)),)


async def ready(call: Call) -> Reply:
    """Answer 200 if the agent is [ready](agents.md#readiness), and otherwise 503 with the reason.

    With ``?at-least=``, so many live members must also match ``?where=`` and ``?member=``.
    """
    if call.parameters:
        refuse_slips(call, _COUNTING)
        await _refuse_readable_tag_keys(call)
    return _reply(call, why_not_ready(call))


async def _refuse_readable_tag_keys(call: Call) -> None:
    """This route is open to all, so it names a tag's key only to a client that may list members."""
    agent = call.agent
    if not any(is_known_tag(name, agent.cluster) for name in unknown_names(call, _COUNTING)):
        return
    try:
        refuse_if_list_is_blocked(call)
        if agent.config.acl_datacenter:
            await authorize(READS_MEMBERS, call, local=True)
        elif _needs_token_to_read(call):
            return
    except HttpError, GossipError:
        return
    refuse_tag_keys(call, _COUNTING, agent.lan)


async def ready_with_members(call: Call) -> Reply:
    """Like `ready`, once enough live members match, or after ``?wait=``."""
    refuse_slips(call, _COUNTING)
    selection = MemberSelection(call)
    wanted = len(selection.names) or 1
    if call.has("at-least"):
        wanted = positive_number(call, "at-least", most=MAX_AT_LEAST)
    if (pool := selection.pool) is None:
        return _reply(call, "Not ready: this agent is not in the WAN pool")
    refuse_tag_keys(call, _COUNTING, pool)
    clock = asyncio.get_running_loop().time
    deadline = clock() + _wait(call)
    while True:
        rights, may_wait = call.rights, clock() < deadline
        problem = await _wait_for_members(call, pool, selection, wanted, deadline)
        refuse_if_list_is_blocked(call)  # a reload may have come during the wait
        if may_wait and call.agent.config.acl_datacenter:
            await authorize(READS_MEMBERS, call, local=True)
        if call.rights is rights:  # else the token's rules have changed, so count again
            if problem and clock() >= deadline and _asks_for_too_long(call):
                problem += f"; ?wait= is limited to {MAX_WAIT / 60:g} minutes"
            return _reply(call, problem)


async def _wait_for_members(
    call: Call, pool: Pool, selection: MemberSelection, wanted: int, deadline: float
) -> str:
    """Return "" once the agent is ready with enough members, or at the deadline why it is not."""
    clock, count = asyncio.get_running_loop().time, _counter(call, pool, selection)
    is_waiting = True
    while True:
        index, seen = pool.members_index, count()
        # Another live member is proof enough of a meeting, and its arrival ends the wait.
        problem = why_not_ready(call) if pool.cluster.count(MemberStatus.ALIVE) < 2 else ""
        if seen < wanted:
            too_few = f"{seen} of at least {wanted} live members"
            problem = f"{problem}; it sees {too_few}" if problem else f"Not ready: {too_few}"
        if not problem or not is_waiting or clock() >= deadline:
            return problem
        if seen < wanted:
            is_waiting = await pool.members_changed(index=index, wait=deadline - clock()) != index
        else:
            await asyncio.sleep(min(LONE_INTERVAL, deadline - clock()))


def _counter(call: Call, pool: Pool, selection: MemberSelection) -> Callable[[], int]:
    """Return a function that counts the live members which are selected and may be shown."""
    shows = call.shows
    if shows is None and not selection.names and not selection.tags:
        return partial(pool.cluster.count, MemberStatus.ALIVE)

    def counts(member: Member) -> bool:
        return selection.selects(member) and (shows is None or shows(member))

    key = selection.key, call.rights
    return Headcount(pool.shared_counts, counts, selection.names, selection.tags, key=key).current


def _wait(call: Call) -> float:
    if call.has("wait") and call.get("wait")[:1] in {"", "-"}:
        raise HttpError(400, "Invalid wait time")
    return blocking(call.parameters, default=0.0).wait


def _asks_for_too_long(call: Call) -> bool:
    return call.has("wait") and parse_duration(call.get("wait")) > MAX_WAIT


def _reply(call: Call, problem: str) -> Reply:
    headers = unknown_headers(call, _COUNTING)
    return Reply(status=503 if problem else 200, text=problem or "Ready", headers=headers)


def why_not_ready(call: Call) -> str:
    """Return the text of the 503 of an agent that is not ready, or an empty string."""
    if not (reason := call.agent.seeds.why_not_ready()):
        return ""
    details = "its log says why" if _needs_token_to_read(call) else escaped(reason)
    return f"{NOT_READY}: {details}"


def _needs_token_to_read(call: Call) -> bool:
    """Whether tokens may keep the members from this client. A reason can name some of them."""
    config = call.agent.config
    is_stranger = call.caller is not None and not call.caller.on_this_machine
    return bool(config.acl_datacenter) or (is_stranger and config.http_tokens is not None)
