"""Replay protection for sealed requests.

A server issues a random challenge. It accepts a request only once, and only with the current or the
previous challenge. It answers any other request with the current challenge, and the client retries.
The client remembers the challenge, so most requests take one round trip. HTTP Digest authentication
handles ``stale`` nonces in the same way.

Timestamps would be weaker. Clocks differ between datacenters, and a restarted or different server
would accept a replay because it never saw the original. Challenges need no shared clock and belong
to one server process.

    current --LIFE seconds, or USES requests--> previous --the same again--> unknown

Memory is therefore bounded, and a delayed request expires after at most two lifetimes. Only
requests sealed with a gossip key get here, so a stranger cannot force a new challenge.
"""

lazy from collections.abc import Callable

from gossip.errors import WireError

__all__ = ["Challenges"]

LIFE = 60.0
"""Seconds until a challenge becomes the previous one."""
USES = 8192
"""Requests until a challenge is replaced. Each takes about 100 bytes until it expires."""


class Challenges:
    """The challenges of one server. `new_challenge` must return unguessable strings."""

    def __init__(self, new_challenge: Callable[[], str]) -> None:
        self._new = new_challenge
        self._seen: dict[str, set[bytes]] = {}  # the previous challenge and the current one
        self._current = ""
        self._turns_at = 0.0

    def current(self, now: float) -> str:
        """Return the challenge for the next request."""
        if not self._current or now >= self._turns_at or len(self._seen[self._current]) >= USES:
            previous = self._seen.get(self._current, set())
            # After a long idle period, the outgoing challenge has expired too.
            is_over = now >= self._turns_at + LIFE
            self._seen = {} if not self._current or is_over else {self._current: previous}
            self._current = self._new()
            self._seen[self._current] = set()
            self._turns_at = now + LIFE
        return self._current

    def use(self, challenge: str, salt: bytes, now: float) -> bool:
        """Record a request. Return False if its challenge is not valid and it must not run.

        The envelope's `salt` identifies the request. `now` is monotonic time in seconds.

        Raises:
            WireError: the request is a replay.
        """
        self.current(now)
        seen = self._seen.get(challenge)
        if seen is None or len(seen) >= 2 * USES:
            return False
        if salt in seen:
            raise WireError("the request is a replay", layer="forward")
        seen.add(salt)
        return True
