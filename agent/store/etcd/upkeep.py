"""Looking after etcd: compaction, known bugs, and the health of its members."""

from __future__ import annotations

import asyncio
import logging
import re
from collections import deque
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from agent.logs.lines import Value
from agent.store.etcd.client import Client, EtcdError

if TYPE_CHECKING:
    from collections.abc import Callable

__all__ = ["MemberHealth", "compact", "inspect_members", "log_version"]

log = logging.getLogger(__name__)

COMPACT_INTERVAL = 30.0
KEPT_INTERVALS = 2
"""One minute of history stays. A server that is cut off for longer reloads."""
STATUS_TIMEOUT = 1.0
_FIXED_IN = {(3, 4): 42, (3, 5): 28, (3, 6): 9}
"""First releases without stale quorum reads after a pause or a change of leader."""


class MemberHealth(NamedTuple):
    """The state of one etcd member. `problem` is empty if it is healthy."""

    address: str
    problem: str
    id: str = ""
    leads: bool = False
    version: str = ""
    size: int = 0


async def compact(client: Client, revision: Callable[[], int], leads: Callable[[], int]) -> None:
    """Discard old history while this server leads. By default etcd keeps it until it is full."""
    revisions: deque[int] = deque(maxlen=KEPT_INTERVALS)
    done = 0
    while True:
        if len(revisions) == KEPT_INTERVALS and revisions[0] != done and leads():
            done = revisions[0]
            with suppress(EtcdError):  # also when another program has compacted further
                await client.call("kv/compaction", {"revision": done}, slow=True)
        revisions.append(revision())
        await asyncio.sleep(COMPACT_INTERVAL)


async def inspect_members(client: Client) -> tuple[list[MemberHealth], int]:
    """Return the configured members, and how many more may fail; negative without a quorum."""
    members = await asyncio.gather(*(_inspect(client, one) for one in sorted(client.members)))
    healthy, size = {one.id: one.address for one in members if not one.problem}, len(members)
    for address in list(healthy.values())[:1]:
        with suppress(EtcdError):
            listed = await client.ask(address, "cluster/member/list", {}, STATUS_TIMEOUT)
            size = sum(not one.get("isLearner") for one in listed["members"])
    return members, len(healthy) - (size // 2 + 1)


async def log_version(client: Client) -> None:
    """Log etcd's version, and warn about known bugs and missing authentication."""
    member, settings = await _inspect(client, client.members[0]), client.settings
    log.info("connected to etcd member=%s version=%s", Value(member.address), Value(member.version))
    if found := re.match(r"(\d+)\.(\d+)\.(\d+)", member.version):
        major, minor, patch = map(int, found.groups())
        if patch < (fixed := _FIXED_IN.get((major, minor), 0)):
            log.warning(
                "this etcd can serve stale reads after a pause; upgrade to %d.%d.%d",
                major,
                minor,
                fixed,
            )
    if not (settings.user or settings.cert_file or member.address.startswith("/")):
        log.warning(
            "etcd asks for no password or certificate, so anybody who reaches it can change the store"
        )


async def _inspect(client: Client, member: str) -> MemberHealth:
    try:
        status = await client.ask(member, "maintenance/status", {}, STATUS_TIMEOUT)
    except EtcdError as error:
        return MemberHealth(member, str(error).removeprefix(f"{member}: "))
    own = status["header"]["member_id"]
    return MemberHealth(
        member,
        "; ".join(status.get("errors", ())),
        own,
        status.get("leader") == own,
        status["version"],
        int(status.get("dbSize", 0)),
    )
