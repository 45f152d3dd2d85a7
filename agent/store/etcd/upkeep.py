"""Looking after etcd: compaction, known bugs, and the health of its members.

A compaction discards the history of all keys, and other programs may need theirs. So an etcd that has
keys outside ``gossip/``, or does not let this user look, is compacted only when it is half full. A full
etcd would refuse the writes of all its programs.

If etcd denies its status to the user, each member is judged by a quorum read. The report then omits
the member's role, version and size.
"""

import asyncio
import logging
import re
from collections import deque
from typing import NamedTuple
lazy from collections.abc import Callable

from agent.logs.lines import Value
from agent.store.etcd.client import (
    PREFIX,
    EtcdClient,
    EtcdError,
    ForbiddenError,
    encode,
    prefix_end,
)
from agent.store.etcd.records import HEAD

__all__ = ["MemberHealth", "OtherPrograms", "compact", "inspect_members", "log_version"]

log = logging.getLogger(__name__)

COMPACT_INTERVAL = 30.0
KEPT_INTERVALS = 2
"""One minute of history stays. A server that is cut off for longer reloads."""
COMPACT_TIMEOUT = 10.0
STATUS_TIMEOUT = 1.0
QUOTA = "etcd_server_quota_backend_bytes"
USED = "etcd_mvcc_db_total_size_in_use_in_bytes"
"""Unlike the size of etcd's file, this metric falls after a compaction."""
STALE_ROUNDS = 2
"""Rounds with writes after a compaction in which `USED` may still be too high. Only writes lower it."""
_KEPT = "etcd is not compacted until it is half full, because %s; %s"
_DISCARDED = "etcd is half full, so its history is discarded although %s; %s"
_LET_ETCD_COMPACT = "start etcd with --auto-compaction-retention=5m and set store_compact = false"
_FIXED_IN = {(3, 4): 42, (3, 5): 28, (3, 6): 9}
"""First releases without stale quorum reads after a pause or a change of leader."""


class MemberHealth(NamedTuple):
    """The state of one etcd member. `problem` is empty if it is healthy.

    `leads`, `version` and `size` are unknown if etcd reserves its status for the root role.
    """

    address: str
    problem: str
    id: str = ""
    leads: bool = False
    version: str = ""
    size: int = 0


async def compact(
    client: EtcdClient, revision: Callable[[], int], leads: Callable[[], int]
) -> None:
    """Discard old history while this server leads. By default etcd keeps it until it is full."""
    revisions: deque[int] = deque(maxlen=KEPT_INTERVALS)
    done, reported = 0, ""
    other_programs = OtherPrograms(client)
    while True:
        current = revision()
        if revisions and current < revisions[-1]:
            revisions.clear()  # etcd was restored, and does not have them yet
        if len(revisions) == KEPT_INTERVALS and revisions[0] != done and leads():
            try:
                if await other_programs.allow_compaction():
                    await _compact(client, revisions[0])
                    reported = ""
            except EtcdError as error:
                if str(error) != reported:
                    log.warning(
                        "cannot compact etcd, whose history grows until it is full error=%s",
                        Value(error),
                    )
                reported = str(error)
            else:
                done = revisions[0]
        revisions.append(current)
        await asyncio.sleep(COMPACT_INTERVAL)


class OtherPrograms:
    """Decides whether the history of an etcd may go although other programs may need it."""

    def __init__(self, client: EtcdClient) -> None:
        self._client = client
        self._was_kept: bool | None = None  # the last decision that was logged
        self._rounds_to_skip = 0

    async def allow_compaction(self) -> bool:
        """Decide for one round in which etcd has changed. Raises `EtcdError`."""
        try:
            if not await _has_other_keys(self._client):
                return True
            reason = "another program has keys there"
        except ForbiddenError:
            reason = "store_user may not see whether another program has keys there"
        if self._rounds_to_skip:
            self._rounds_to_skip -= 1
            return False
        is_kept = not await _is_half_full(self._client)
        if is_kept != self._was_kept:
            self._was_kept = is_kept
            log.warning(_KEPT if is_kept else _DISCARDED, reason, _LET_ETCD_COMPACT)
        if not is_kept:
            self._rounds_to_skip = STALE_ROUNDS
        return not is_kept


async def _has_other_keys(client: EtcdClient) -> bool:
    # A zero byte is the first key, and as the end of a range it means no end.
    for start, end in ((b"\0", PREFIX), (prefix_end(PREFIX), b"\0")):
        request = {"key": encode(start), "range_end": encode(end), "limit": 1, "keys_only": True}
        if (await client.ask(client.members[0], "kv/range", request, COMPACT_TIMEOUT)).get("kvs"):
            return True
    return False


async def _is_half_full(client: EtcdClient) -> bool:
    """Ask the metrics: etcd's status has no quota before 3.6, and may need the root role."""
    member = client.members[0]
    metrics = await client.metrics(member, COMPACT_TIMEOUT)
    if USED not in metrics or QUOTA not in metrics:
        raise EtcdError(f"{member}: /metrics does not say how full etcd is; {_LET_ETCD_COMPACT}")
    return 0 < metrics[QUOTA] <= 2 * metrics[USED]  # a negative quota is no limit


async def _compact(client: EtcdClient, revision: int) -> None:
    """Discard the history before a revision. Raises `EtcdError`."""
    member = client.members[0]
    try:
        await client.ask(member, "kv/compaction", {"revision": revision}, COMPACT_TIMEOUT)
    except ForbiddenError:
        raise EtcdError(f"this etcd lets only its root role compact; {_LET_ETCD_COMPACT}") from None
    except EtcdError as error:
        if "has been compacted" not in str(error):  # else another program was first
            raise


async def inspect_members(client: EtcdClient) -> tuple[list[MemberHealth], int]:
    """Return the configured members, and how many more may fail; negative without a quorum."""
    members = await asyncio.gather(*(_inspect(client, one) for one in sorted(client.members)))
    healthy, size = {one.id: one.address for one in members if not one.problem}, len(members)
    for address in list(healthy.values())[:1]:
        try:
            listed = await client.ask(address, "cluster/member/list", {}, STATUS_TIMEOUT)
            size = sum(not one.get("isLearner") for one in listed["members"])
        except EtcdError as error:
            log.debug("counting only the configured members of etcd error=%s", Value(error))
    return members, len(healthy) - (size // 2 + 1)


async def log_version(client: EtcdClient) -> None:
    """Log etcd's version, and warn about known bugs and missing authentication."""
    member, settings = await _inspect(client, client.members[0]), client.settings
    version = member.version or "unknown"
    log.info("connected to etcd member=%s version=%s", Value(member.address), Value(version))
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


async def _inspect(client: EtcdClient, member: str) -> MemberHealth:
    try:
        try:
            status = await client.ask(member, "maintenance/status", {}, STATUS_TIMEOUT)
        except ForbiddenError:  # a quorum read shows that the member works
            read = {"key": encode(client.root + HEAD)}
            status = await client.ask(member, "kv/range", read, STATUS_TIMEOUT)
    except EtcdError as error:
        return MemberHealth(member, str(error).removeprefix(f"{member}: "))
    own = status["header"]["member_id"]
    return MemberHealth(
        member,
        "; ".join(status.get("errors", ())),
        own,
        status.get("leader") == own,
        status.get("version", ""),
        int(status.get("dbSize", 0)),
    )
