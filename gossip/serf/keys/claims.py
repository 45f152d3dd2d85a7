"""Lets one change of the keys run at a time.

A command *claims* each member's keyring before it switches or removes a key. The claim is the ID of
the key that is to be primary afterwards. A member grants one claim, and refuses every other until
the release, or for `CLAIM_TIME`. A rotation needs the answer of every member anyway, so this is a
lock without an election.

Commands with the same claim cannot harm each other. So a rotation that was interrupted can be
repeated at once with the same key.

For example, A rotates to the key K and B to the key L. If A's claim reaches every member first, B
is refused and stops. If each reaches some members first, both stop, and no key has been switched.

Serf, Consul and 0.9.9 ignore claims. A restart forgets the claim, and each step renews it.
"""

from math import ceil, inf

__all__ = ["CLAIMED", "CLAIM_TIME", "Claims"]

CLAIM_TIME = 60.0
"""Seconds for which a claim holds, unless it is renewed or released."""
CLAIMED = "another change of the keys is running"
"""How a refusal begins. Other members match these words, so they must stay."""


class Claims:
    """The claim that one member has granted. `at` is the driver's time, which counts a pause."""

    def __init__(self) -> None:
        self._claim = 0
        self._ltime = 0
        self._until = -inf
        self._released = (0, 0)  # the last release: its claim and its Lamport time

    def grant(self, claim: int, ltime: int, at: float) -> str | None:
        """Grant or renew the claim of the query with this Lamport time, or return the refusal."""
        if claim != self._claim and at < self._until:
            return (
                f"{CLAIMED}, to the key with the fingerprint {self._claim:016x}: let it end, and "
                f"try again. If it was interrupted, wait {ceil(self._until - at)} s"
            )
        released, released_at = self._released
        if claim != released or ltime > released_at:  # gossip can deliver a claim after its release
            self._claim = claim
            self._ltime = ltime
            self._until = at + CLAIM_TIME
        return None

    def release(self, claim: int, ltime: int) -> None:
        """End a claim, unless a later query has renewed it."""
        if ltime >= self._released[1]:
            self._released = claim, ltime
        if claim == self._claim and ltime >= self._ltime:
            self._until = -inf
