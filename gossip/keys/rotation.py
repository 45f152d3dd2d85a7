"""Rotates pools to a new key without locking out a member.

    list -> install -> [nobody failed, install again] -> use -> verify -> [nobody failed] -> remove
                                                                  ^---- if it was truncated ----'

Every alive member must confirm each step. Old keys are removed only once the new key is primary
everywhere. A failed member would return with only old keys, so while there is one, the new key is
installed but not used. After a failed step the pools keep their current keys. All steps are
idempotent.

Each step that changes keys claims the members' keyrings, so a second rotation stops at its install;
see `gossip.serf.keys.claims`. But Serf, Consul and 0.9.9 make no claims. So a rotation that finds a key
installed since its first listing also stops, before it removes any. A key that was there before counts
as old, because a stopped rotation leaves one too.
"""

from contextlib import aclosing
from dataclasses import dataclass, field, replace
from typing import Any, Literal, Protocol, Self
lazy from collections.abc import AsyncGenerator, Coroutine, Generator, Sequence

from gossip.errors import GossipError
from gossip.wire.keyring import decode_key, encode_key, fingerprint
lazy from gossip.keys.result import KeyResult

__all__ = ["RotatedKeys", "Rotation", "RotationAction", "RotationError", "RotationStep", "rotate"]

type RotationAction = Literal["list", "install", "use", "verify", "remove"]

MAX_LISTINGS = 64
"""Most rounds of listing and removing. A member lists what fits one packet, about 17 keys."""
_REPAIR = "pass {previous} to `keys.use`, wait until the member is alive, and rotate again"


class RotationError(GossipError):
    """A rotation step failed on some or all members."""


class RotatedKeys(Protocol):
    """The interface through which a rotation manages one or more pools."""

    async def ask(self, action: RotationAction, key: bytes) -> KeyResult:
        """Have every member do a step; ``verify`` lists the keys as ``list`` does.

        Raises:
            RotationError: the outcome is unknown.
        """

    async def failed(self) -> Sequence[str]:
        """Members that failed and may come back with the keys that they had."""

    async def release(self) -> None:
        """End the claim that the steps have made, if any. It raises nothing: a claim also expires."""


@dataclass(slots=True, frozen=True)
class RotationStep:
    """One step of a rotation, done or failed.

    Attributes:
        action: ``list``, ``install``, ``use``, ``verify`` or ``remove``.
        key: the key that the step applies to.
        result: what the members answered; None when they were not asked.
        problem: why the rotation stops here; empty on success.
    """

    action: str
    key: bytes = field(repr=False)
    result: "KeyResult | None"
    problem: str = ""

    @property
    def ok(self) -> bool:
        """Whether the step succeeded."""
        return not self.problem

    @property
    def fingerprint(self) -> str:
        """Names the key without showing it."""
        return fingerprint(self.key)


class Rotation:
    """A rotation that has not begun. `gossip.KeyManager.rotate` returns it.

    Awaiting it runs all steps and returns them, or raises `RotationError` at the first that fails.
    Iterating yields each step when it is over, and the one that is not `ok` is the last.
    """

    def __init__(self, steps: AsyncGenerator[RotationStep]) -> None:
        self._steps = steps

    def __await__(self) -> Generator[Any, None, list[RotationStep]]:
        return self._run().__await__()

    def __aiter__(self) -> Self:
        return self

    def __anext__(self) -> Coroutine[Any, Any, RotationStep]:
        return self._steps.__anext__()

    async def aclose(self) -> None:
        """Stop between two steps, and let other changes of the keys run."""
        await self._steps.aclose()

    async def _run(self) -> list[RotationStep]:
        steps = [step async for step in self._steps]
        if steps and not steps[-1].ok:
            raise RotationError(f"the rotation stopped at {steps[-1].action}: {steps[-1].problem}")
        return steps


async def rotate(
    keys: RotatedKeys, key: bytes, repair: str = _REPAIR
) -> AsyncGenerator[RotationStep]:
    """Rotate to a key. `repair` says how the user returns to the ``{previous}`` key.

    Yields:
        Each step when it is over. The one that is not `ok` is the last.
    """
    async with aclosing(_steps(keys, key, repair)) as steps:
        async for step in steps:
            if not step.ok:
                await keys.release()  # first, because the caller may not ask for a further step
                yield step
                return
            yield step
    await keys.release()


async def _steps(keys: RotatedKeys, key: bytes, repair: str) -> AsyncGenerator[RotationStep]:
    """Take the steps in order. The caller must stop at the first that fails."""
    before = await _step(keys, "list", key)
    yield before
    yield await _step(keys, "install", key)
    repair = repair.format(previous=_previous(key, before))
    advice = f"; if a member is now locked out, {repair}"
    use = await _step(keys, "use", key, advice)
    yield use

    done = {encode_key(key)}
    for listings in range(1, MAX_LISTINGS + 1):
        verify = await _step(keys, "verify", key, advice)
        if verify.ok and _new_keys(key, before, verify):
            # A rival's install may still be spreading. By a further listing, most members have it.
            verify = await _step(keys, "verify", key, advice)
        old_keys = {*_keys(before), *_keys(verify)} - done
        problem = verify.problem or _unmoved(key, use, verify) or _rival(key, before, verify)
        if not problem and _is_truncated(verify) and (not old_keys or listings == MAX_LISTINGS):
            problem = "a member still lists only some of its keys, so old keys may be left"
        yield replace(verify, problem=problem)
        for old in sorted(old_keys):
            yield await _step(keys, "remove", decode_key(old))
        if not _is_truncated(verify):
            return
        done |= old_keys
        advice = ""  # the previous key is gone


async def _step(
    keys: RotatedKeys, action: RotationAction, key: bytes, advice: str = ""
) -> RotationStep:
    """Take one step. `advice` follows its problem only if the members were asked."""
    try:
        await _prepare(keys, action, key)
    except RotationError as error:
        return RotationStep(action, key, None, str(error))
    try:
        result = await keys.ask(action, key)
    except RotationError as error:
        return RotationStep(action, key, None, str(error).rstrip() + advice)
    return RotationStep(action, key, result, "" if result.ok else result.problem + advice)


async def _prepare(keys: RotatedKeys, action: RotationAction, key: bytes) -> None:
    """Raise `RotationError` if the action could lock out a member."""
    if action in {"use", "remove"} and (names := await keys.failed()):
        raise RotationError(
            f"{', '.join(names)} failed and would come back without the new key: "
            "wait for it, or force it to leave"
        )
    # A member may have come since the install. A listing cannot tell, as it may be truncated.
    if action == "use" and (problem := (await keys.ask("install", key)).problem):
        raise RotationError(problem)


def _previous(key: bytes, before: RotationStep) -> str:
    """Name the key that was in use, with its fingerprint if the listing leaves no doubt."""
    primary = before.result.primary_keys if before.result else {}
    candidates = set(primary or _keys(before)) - {encode_key(key)}
    if len(candidates) != 1:
        return "the previous key"
    return f"the previous key (fingerprint {fingerprint(decode_key(candidates.pop()))})"


def _is_truncated(listing: RotationStep) -> bool:
    return _count_truncated(listing) > 0


def _count_truncated(listing: RotationStep) -> int:
    """Count the members that have said, in Serf's words, that they have more keys than they list."""
    messages = listing.result.messages if listing.result else {}
    return sum("truncated" in text for text in messages.values())


def _keys(step: RotationStep) -> dict[str, int]:
    return step.result.keys if step.result else {}


def _unmoved(key: bytes, use: RotationStep, verify: RotationStep) -> str:
    """Return why the old keys are still needed after a successful ``use``; empty if not."""
    used, listed = use.result, verify.result
    assert used is not None  # noqa: S101 - a step without a result is the last
    assert listed is not None  # noqa: S101 - as above
    wanted = encode_key(key)
    lacking = listed.num_responses - listed.keys.get(wanted, 0)
    elsewhere = sum(n for primary, n in listed.primary_keys.items() if primary != wanted)
    late = sorted(set(listed.answered) - set(used.answered))
    if lacking:
        return f"{lacking}/{listed.num_responses} nodes do not list the new key"
    if elsewhere:
        return f"{elsewhere}/{listed.num_responses} nodes still encrypt with another key"
    if late:
        return f"{', '.join(late)} joined meanwhile: rotate again"
    return ""


def _new_keys(key: bytes, before: RotationStep, verify: RotationStep) -> dict[str, int]:
    """Return the other keys that have appeared since the first listing, with their holders.

    That listing also lacks the keys of members that have joined since, and of those whose list was
    truncated. So a key has appeared only if it has more holders than these.
    """
    first, listed = before.result, verify.result
    assert first is not None  # noqa: S101 - a step without a result is the last
    assert listed is not None  # noqa: S101 - as above
    # An agent's listing counts its members without naming them.
    newcomers = max(
        len(set(listed.answered) - set(first.answered)), listed.num_responses - first.num_responses
    )
    unseen = newcomers + _count_truncated(before)
    known = {encode_key(key), *first.keys}
    return {one: count for one, count in listed.keys.items() if one not in known and count > unseen}


def _rival(key: bytes, before: RotationStep, verify: RotationStep) -> str:
    """Return the problem if somebody has installed another key since the first listing.

    A rotation installs its key everywhere. A key that at most half the members have is a spare of
    some that have restarted, or have replaced others.
    """
    assert verify.result is not None  # noqa: S101 - a step without a result is the last
    for other, holders in sorted(_new_keys(key, before, verify).items()):
        if 2 * holders > verify.result.num_responses:
            return (
                f"the key with the fingerprint {fingerprint(decode_key(other))} was installed "
                "meanwhile, maybe by another rotation: let that end, and rotate again"
            )
    return ""
