"""Pool-wide key management through Serf's key queries.

A `use` or a `remove` takes three queries, so that it cannot cross another change:

    claim --granted--> the change --> release
          --refused-----------------> release

The claim of a `use` also installs the key, for members that have joined since its install. A
rotation keeps its claim from one step to the next. `gossip.serf.keys.claims` has the members' side.
"""

import asyncio
from contextlib import aclosing, suppress
from dataclasses import dataclass, field, replace
lazy from collections.abc import AsyncGenerator

from gossip.arguments import checked_payload
from gossip.errors import GossipError, LimitError
from gossip.events import MemberStatus
from gossip.keys.requests import KeyOperation, ask, send
from gossip.keys.result import KeyResult
from gossip.keys.rotation import Rotation, RotationError, RotationStep, rotate
from gossip.serf.event_log.verdict import FAILURES_UNKNOWN
from gossip.wire.keyring import decode_key, encode_key, is_key_text, key_id
from gossip.wire.limits import KEY_SIZES
from gossip.wire.serf import KeyPurpose, KeyRequest
lazy from gossip.keys.rotation import RotationAction
lazy from gossip.roster.pool import Pool
lazy from gossip.roster.roster import own_roster

__all__ = ["KeyManager", "KeyOperation", "KeyResult", "Rotation", "RotationError", "RotationStep"]


class KeyManager:
    """Manages the keys of a pool. Available as `gossip.Cluster.keys`.

    Operations are idempotent and run one at a time. Each of their queries waits for all alive
    members, up to the default query timeout.

    `use`, `remove` and `rotate` first *claim* the keyrings of all members. While another change
    holds that claim, they change nothing and fail. A claim ends with its change, or 60 s after the
    last step of a change that was interrupted.
    """

    def __init__(self, cluster: Pool) -> None:
        self._cluster = cluster
        self._turn = asyncio.Lock()

    async def install(self, key: bytes, *, relay_factor: int = 0) -> KeyResult:
        """Install a decryption key on all members, and on those that join within 60 s.

        Raises:
            LimitError: the query cannot be sent.
        """
        return await self.operate("install", key, relay_factor=relay_factor)

    async def use(self, key: bytes, *, relay_factor: int = 0, force: bool = False) -> KeyResult:
        """Make an installed key the primary key on all members.

        Members that lack the key get it first. If one refuses that, no member switches.

        Args:
            key: the key.
            relay_factor: number of other members that also relay each answer.
            force: switch the other members in spite of a refusal, or of another change.

        Raises:
            LimitError: the query cannot be sent.
        """
        return await self.operate("use", key, relay_factor=relay_factor, force=force)

    async def remove(self, key: bytes, *, relay_factor: int = 0, force: bool = False) -> KeyResult:
        """Remove a key from all members. The primary key cannot be removed.

        Unlike `rotate`, this does not check whether a member still needs the key. A member that is
        off drops the key when it returns.

        Args:
            key: the key.
            relay_factor: number of other members that also relay each answer.
            force: remove it even while another change is running, as for a leaked key.

        Raises:
            LimitError: the query cannot be sent.
        """
        return await self.operate("remove", key, relay_factor=relay_factor, force=force)

    async def list(self, *, relay_factor: int = 0) -> KeyResult:
        """List the keys of all members.

        Raises:
            LimitError: the query cannot be sent.
        """
        return await self.operate("list", relay_factor=relay_factor)

    def rotate(self, key: bytes, *, relay_factor: int = 0, ignore_failed: bool = False) -> Rotation:
        """Move the pool to a new key: install, use, and remove all others.

        Await the result to run all steps, or iterate over it to follow them::

            await cluster.keys.rotate(key)  # raises RotationError if a step fails

            async for step in cluster.keys.rotate(key):
                print(step.action, step.problem or "ok")

        Every alive member must confirm each step; see `gossip.keys.rotation`. After a failed step the
        pool keeps working with its current keys. Fix the cause and rotate again, with the same key.

        A member that the pool has suspected since before this one joined stops the rotation, also
        with `ignore_failed`, because it may still run. After a restart with ``snapshot``, a former peer
        of which there is no news yet stops it like a failed member. A member that had left
        remembers no peers.

        Args:
            key: the new key.
            relay_factor: number of other members that also relay each answer.
            ignore_failed: proceed despite failed members, assuming that they will not return.
        """
        rotated = _Rotated(self, self._cluster, key, relay_factor, ignore_failed)
        return Rotation(self._rotate(rotated))

    async def _rotate(self, rotated: _Rotated) -> AsyncGenerator[RotationStep]:
        try:
            async with aclosing(rotate(rotated, rotated.key)) as steps:
                async for step in steps:
                    yield step
        finally:
            if rotated.claim:  # it was cancelled or closed, and must not wait
                self._send_release(rotated.claim, rotated.relay_factor)

    async def operate(
        self,
        operation: KeyOperation,
        key: bytes = b"",
        *,
        relay_factor: int = 0,
        force: bool = False,
        claim: int = 0,
    ) -> KeyResult:
        """Run a key operation by name. ``list`` takes no key.

        Args:
            operation: ``list``, ``install``, ``use`` or ``remove``.
            key: the key.
            relay_factor: number of other members that also relay each answer.
            force: as for `use` and `remove`.
            claim: makes this a step of a rotation: the fingerprint of its new key, as a number. The
                members keep that claim until `release`.

        Raises:
            LimitError: the query cannot be sent, or the key has an invalid length.
        """
        key = b"" if operation == "list" else _checked_key(key)
        async with self._turn:
            keys = self._cluster.gossip_keys()
            if operation in {"list", "install"} or not keys:
                return await ask(self._cluster, operation, KeyRequest(key, claim), relay_factor)
            if operation == "remove" and claim:
                return await self._remove_old(key, claim, relay_factor)
            if claim or force:
                return await self._change(operation, key, claim, relay_factor, force=force)
            primary = key if operation == "use" else next((k for k in keys if k != key), key)
            return await self._change_alone(operation, key, key_id(primary), relay_factor)

    async def probe(self, *, relay_factor: int = 0) -> KeyResult:
        """Like `list`, but members that run Serf, Consul or 0.9.9 only answer, and list no keys.

        Serf before 0.9.8 crashes if it has to list about 20 keys.

        Raises:
            LimitError: the query cannot be sent.
        """
        if not self._cluster.gossip_keys():
            return await self.list(relay_factor=relay_factor)
        async with self._turn:
            return await self._probe(KeyPurpose.LIST, 0, relay_factor)

    async def release(self, claim: int, *, relay_factor: int = 0) -> None:
        """End a claim that was given to `operate`. A member that misses this ends it within 60 s."""
        async with self._turn:
            await self._release(claim, relay_factor)

    async def _change_alone(
        self, operation: KeyOperation, key: bytes, claim: int, relay_factor: int
    ) -> KeyResult:
        """Make a change under a claim of its own."""
        try:
            result = await self._change(operation, key, claim, relay_factor)
        except BaseException:
            self._send_release(claim, relay_factor)
            raise
        if result.missing:  # a silent member would cost another whole timeout
            self._send_release(claim, relay_factor)
        else:
            await self._release(claim, relay_factor)
        return result

    async def _change(
        self,
        operation: KeyOperation,
        key: bytes,
        claim: int,
        relay_factor: int,
        *,
        force: bool = False,
    ) -> KeyResult:
        first = KeyResult()
        if operation == "use":
            first = await self._install_again(key, claim, relay_factor)
            if first.num_errors and not force:
                return first
        elif claim:
            first = await self._probe(KeyPurpose.PROBE, claim, relay_factor)
            if first.is_contested:
                return first
        return _after(first, await ask(self._cluster, operation, KeyRequest(key), relay_factor))

    async def _remove_old(self, key: bytes, claim: int, relay_factor: int) -> KeyResult:
        """Remove a key for a rotation, unless a member does not encrypt with the rotation's key.

        Since the rotation's last listing, a member may have returned, or a whole rotation have run.
        """
        found = await self._probe(KeyPurpose.LIST, claim, relay_factor)
        others = {key_id(decode_key(one)) for one in found.primary_keys} - {claim}
        if others and not found.is_contested:
            found.num_errors += 1
            found.messages[self._cluster.config.name] = (
                f"a member now encrypts with the key with the fingerprint {min(others):016x}, so "
                "no key was removed"
            )
        if others or found.is_contested:
            return _without_keys(found)
        return _after(found, await ask(self._cluster, "remove", KeyRequest(key), relay_factor))

    async def _install_again(self, key: bytes, claim: int, relay_factor: int) -> KeyResult:
        """Install a key unless no member has it, as after a typo. This member may be the newcomer."""
        found = KeyResult()
        if key not in self._cluster.gossip_keys():
            found = await self._probe(KeyPurpose.LIST, claim, relay_factor)
            if found.num_errors or encode_key(key) not in found.keys:
                return _without_keys(found)
        installed = await ask(self._cluster, "install", KeyRequest(key, claim), relay_factor)
        return _after(found, installed)

    async def _probe(self, purpose: KeyPurpose, claim: int, relay_factor: int) -> KeyResult:
        return await ask(self._cluster, "install", self._request(purpose, claim), relay_factor)

    async def _release(self, claim: int, relay_factor: int) -> None:
        """Wait for the answers, or the next change could overtake the release."""
        if self._cluster.gossip_keys():
            with suppress(GossipError):  # the member has closed or left
                await self._probe(KeyPurpose.RELEASE, claim, relay_factor)

    def _send_release(self, claim: int, relay_factor: int) -> None:
        if self._cluster.gossip_keys():
            request = self._request(KeyPurpose.RELEASE, claim)
            with suppress(GossipError):
                send(self._cluster, "install", request, relay_factor).close()

    def _request(self, purpose: KeyPurpose, claim: int) -> KeyRequest:
        return KeyRequest(self._cluster.gossip_keys()[0], claim, purpose)


def _after(first: KeyResult, second: KeyResult) -> KeyResult:
    """Return the second result, with the members that were declared failed during the first query."""
    lost = set(first.missing).difference(second.answered, second.missing)
    missing = sorted({*second.missing, *lost})
    return replace(second, missing=missing, num_nodes=second.num_nodes + len(lost))


def _without_keys(listing: KeyResult) -> KeyResult:
    """Make a probe's result that of a change, whose caller may not be allowed to read keys."""
    return replace(listing, keys={}, primary_keys={})


def _checked_key(key: bytes) -> bytes:
    key = checked_payload("key", key)
    if len(key) not in KEY_SIZES:
        advice = "; it is still base64, so decode it" if is_key_text(key) else ""
        raise LimitError(f"a key of {len(key)} bytes is not 16, 24 or 32 bytes long{advice}")
    return key


@dataclass(slots=True)
class _Rotated:
    """The keys of one pool for `gossip.keys.rotation`. `claim` is 0 while it holds none."""

    keys: KeyManager
    cluster: "Pool"
    key: bytes = field(repr=False)
    relay_factor: int
    ignore_failed: bool
    claim: int = 0

    async def ask(self, action: RotationAction, key: bytes) -> KeyResult:
        """Ask all members."""
        try:
            if action == "list" or action == "verify":  # noqa: PLR1714 - narrows the type
                return await self.keys.operate("list", relay_factor=self.relay_factor)
            self.claim = key_id(_checked_key(self.key))
            return await self.keys.operate(
                action, key, relay_factor=self.relay_factor, claim=self.claim
            )
        except GossipError as error:
            raise RotationError(str(error)) from None

    async def release(self) -> None:
        """End the claim."""
        if self.claim:
            await self.keys.release(self.claim, relay_factor=self.relay_factor)
            self.claim = 0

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
