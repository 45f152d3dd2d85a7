"""Pool-wide key management through Serf's key queries."""

import asyncio
from dataclasses import dataclass
from itertools import islice
from typing import Literal
lazy from collections.abc import AsyncIterator, Mapping

from gossip.arguments import checked_payload
from gossip.errors import GossipError, LimitError, WireError
from gossip.events import MemberStatus, QueryAnswer
from gossip.keys.result import KeyResult
from gossip.keys.rotation import RotationError, RotationStep, rotate
from gossip.serf.event_log.verdict import FAILURES_UNKNOWN
from gossip.wire.keyring import KeyringError, decode_key, encode_key, is_key_text
from gossip.wire.limits import KEY_SIZES
from gossip.wire.serf import KeyRequest, KeyResponse, decode_serf
lazy from gossip.keys.rotation import RotationAction
lazy from gossip.roster.pool import Pool
lazy from gossip.roster.roster import own_roster

__all__ = ["KeyManager", "KeyOperation", "KeyResult", "RotationStep", "key_counts"]

type KeyOperation = Literal["list", "install", "use", "remove"]

_QUERIES: Mapping[KeyOperation, str] = {
    "list": "_serf_list-keys",
    "install": "_serf_install-key",
    "use": "_serf_use-key",
    "remove": "_serf_remove-key",
}
MAX_KEYS_LISTED = 1024
"""Most distinct keys counted in a listing, in case a member reports bogus ones."""


class KeyManager:
    """Manages the keys of a pool. Available as `gossip.Cluster.keys`.

    Operations are idempotent and run one at a time. Each waits for all alive members, up to the
    default query timeout.
    """

    def __init__(self, cluster: Pool) -> None:
        self._cluster = cluster
        self._turn = asyncio.Lock()

    async def install(self, key: bytes, *, relay_factor: int = 0) -> KeyResult:
        """Install a decryption key on all members.

        Raises:
            LimitError: the query cannot be sent.
        """
        return await self.operate("install", key, relay_factor=relay_factor)

    async def use(self, key: bytes, *, relay_factor: int = 0) -> KeyResult:
        """Make an installed key the primary key on all members.

        Raises:
            LimitError: the query cannot be sent.
        """
        return await self.operate("use", key, relay_factor=relay_factor)

    async def remove(self, key: bytes, *, relay_factor: int = 0) -> KeyResult:
        """Remove a key from all members. The primary key cannot be removed.

        Unlike `rotate`, this does not check whether a member still needs the key.

        Raises:
            LimitError: the query cannot be sent.
        """
        return await self.operate("remove", key, relay_factor=relay_factor)

    async def list(self, *, relay_factor: int = 0) -> KeyResult:
        """List the keys of all members.

        Raises:
            LimitError: the query cannot be sent.
        """
        return await self.operate("list", relay_factor=relay_factor)

    def rotate(
        self, key: bytes, *, relay_factor: int = 0, ignore_failed: bool = False
    ) -> AsyncIterator[RotationStep]:
        """Move the pool to a new key: install, use, and remove all others.

        Every alive member must confirm each step; see `gossip.keys.rotation`. After a failed step the
        pool keeps working with its current keys. Fix the cause and rotate again. Run one rotation
        at a time, because two can remove each other's keys.

        A member that the pool has suspected since before this one joined stops the rotation, also
        with `ignore_failed`, because it may still run. After a restart with ``snapshot``, a former peer
        of which there is no news yet stops it like a failed member. A member that had left
        remembers no peers.

        Args:
            key: the new key.
            relay_factor: number of other members that also relay each answer.
            ignore_failed: proceed despite failed members, assuming that they will not return.

        Yields:
            Each step when it is over. The one that is not `ok` is the last.
        """
        return rotate(_Rotated(self, self._cluster, relay_factor, ignore_failed), key)

    async def operate(
        self, operation: KeyOperation, key: bytes = b"", *, relay_factor: int = 0
    ) -> KeyResult:
        """Run a key operation by name. ``list`` takes no key.

        Raises:
            LimitError: the query cannot be sent, or the key has an invalid length.
        """
        query = _QUERIES[operation]
        body = b"" if operation == "list" else checked_payload("key", key)
        if operation != "list" and len(body) not in KEY_SIZES:
            advice = "; it is still base64, so decode it" if is_key_text(body) else ""
            raise LimitError(f"a key of {len(body)} bytes is not 16, 24 or 32 bytes long{advice}")
        async with self._turn:
            result = KeyResult()
            waiting = own_roster(self._cluster).listed_as(MemberStatus.ALIVE)
            result.num_nodes = len(waiting)
            async with self._cluster.query(
                query, KeyRequest(body).encode(), relay_factor=relay_factor
            ) as replies:
                async for reply in replies:
                    if isinstance(reply, QueryAnswer):
                        _count(result, reply)
                        waiting.discard(reply.node)
                    if not waiting:
                        break
            result.missing = sorted(waiting)
            return result


@dataclass(slots=True)
class _Rotated:
    """The keys of one pool for `gossip.keys.rotation`."""

    keys: KeyManager
    cluster: "Pool"
    relay_factor: int
    ignore_failed: bool

    async def ask(self, action: RotationAction, key: bytes) -> KeyResult:
        """Ask all members."""
        operation = "list" if action == "verify" else action
        try:
            return await self.keys.operate(operation, key, relay_factor=self.relay_factor)
        except GossipError as error:
            raise RotationError(str(error)) from None

    async def failed(self) -> list[str]:
        """Return the names of the failed members.

        Raises:
            RotationError: a newcomer lacks some of them or cannot ask a suspect, or a former peer
                is awaited.
        """
        await self.cluster.internals.wait_for_former_pool()
        if not self.ignore_failed:
            await self.cluster.internals.wait_for_failures()
            await self.cluster.internals.wait_for_news_of_awaited()
            await self.cluster.internals.former_workers.wait_for_ports()
        roster = own_roster(self.cluster)
        # A listed suspect stops a step by its silence. No step waits for an unlisted one.
        if suspects := sorted(one.name for one in roster.suspects()):
            raise RotationError(
                f"{', '.join(suspects)} is suspected and would come back without the new "
                "key: wait for it, or force it to leave"
            )
        if self.ignore_failed:
            return []
        names = sorted(roster.listed_as(MemberStatus.FAILED))
        if not names and roster.lacks_failures:
            raise RotationError(f"{FAILURES_UNKNOWN}: rotate again later")
        if not names and (not_back := roster.not_back()):
            raise RotationError(
                f"{', '.join(not_back)}: not seen since this member started, and would come back "
                "without the new key: wait for the return, or force a leave"
            )
        return names


def _count(result: KeyResult, answer: QueryAnswer) -> None:
    result.num_responses += 1
    result.answered.append(answer.node)
    try:
        response = decode_serf(answer.payload)
        if not isinstance(response, KeyResponse):
            raise WireError("unexpected message type")
    except WireError as error:
        result.num_errors += 1
        result.messages[answer.node] = f"Invalid key query response: {error}"
        return
    if response.message or not response.result:
        result.messages[answer.node] = response.message
    result.num_errors += not response.result
    primary = [response.primary_key] if response.primary_key else []
    for counts, keys in ((result.keys, response.keys), (result.primary_keys, primary)):
        for key in key_counts(dict.fromkeys(keys, 1)):
            if key in counts or len(counts) < MAX_KEYS_LISTED:
                counts[key] = counts.get(key, 0) + 1


def key_counts(listed: object) -> dict[str, int]:
    """Return the valid entries of an untrusted mapping from base64 key to member count."""
    counts: dict[str, int] = {}
    entries = listed.items() if isinstance(listed, dict) else ()
    for text, count in islice(entries, MAX_KEYS_LISTED):
        try:
            key = encode_key(decode_key(text))
        except KeyringError:
            continue
        if type(count) is int:
            counts[key] = count
    return counts
