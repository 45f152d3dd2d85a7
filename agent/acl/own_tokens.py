"""The tokens of ``http_tokens`` that are in force, and the end of their requests at a reload.

A secret's file may have blank lines, Windows line ends and UTF-16. Other agents learn a token's
name only from a rollout's record.
"""

import asyncio
from contextlib import aclosing, asynccontextmanager
lazy from collections.abc import AsyncGenerator, AsyncIterator, Sequence

from agent.acl.rights import AclError, Rights
from agent.config.rule_language import parse_rules
from agent.model.entries import DENIED, NOT_FOUND
from agent.secrets.credentials import digest
lazy from agent.config.http_tokens import HttpToken

__all__ = ["Lease", "OwnToken", "OwnTokens"]

REVOKED = (
    f"{DENIED}: the token was revoked or changed during this request, which may have taken effect"
)
NOW_REQUIRED = (
    f"{DENIED}: a token became necessary during this request, which may have taken effect"
)


class Lease:
    """A permission to keep requests open, until it is revoked."""

    def __init__(self, refusal: str = REVOKED) -> None:
        self._refusal = refusal
        self._is_revoked = False
        self._waits: set[asyncio.Timeout] = set()

    def revoke(self) -> None:
        """Interrupt all holders. Idempotent."""
        self._is_revoked = True
        while self._waits:
            self._waits.pop().reschedule(0)

    def check(self) -> None:
        """Raise `AclError` if the lease is revoked."""
        if self._is_revoked:
            raise AclError(self._refusal)

    @asynccontextmanager
    async def held(self) -> AsyncIterator[None]:
        """Run a block, which a revocation interrupts with `AclError`."""
        self.check()
        wait = asyncio.timeout(None)
        try:
            async with wait:
                self._waits.add(wait)
                yield
        except TimeoutError:
            if not wait.expired():
                raise
        finally:
            self._waits.discard(wait)
        self.check()

    async def stream(self, lines: AsyncGenerator[str]) -> AsyncGenerator[str]:
        """Pass lines on until the revocation."""
        async with aclosing(lines):
            while True:
                try:
                    async with self.held():
                        line = await anext(lines, None)
                except AclError:
                    return
                if line is None:
                    return
                yield line
                del line  # the next one may be long in coming


class OwnToken:
    """One token in force. What its rules do not name is denied."""

    def __init__(self, definition: HttpToken) -> None:
        self.definition = definition
        self.rights = Rights(parse_rules(definition.rules), allow=False)
        self.lease = Lease()


class OwnTokens:
    """The tokens of one agent.

    Attributes:
        tokenless: held by the requests of other machines while no token is required.
        local: held by this machine's tokenless requests over TCP while they are trusted.
    """

    def __init__(self, definitions: Sequence[HttpToken] | None) -> None:
        self.tokenless = Lease(NOW_REQUIRED)
        self.local = Lease(NOW_REQUIRED)
        self._by_digest: dict[bytes, OwnToken] = {}
        self.follow(definitions)

    def follow(self, definitions: Sequence[HttpToken] | None) -> None:
        """Apply the setting. A token that has changed in any way is revoked and made anew."""
        if definitions is None:
            return
        self.tokenless.revoke()
        old = {token.definition: token for token in self._by_digest.values()}
        self._by_digest = {
            digest(one.secret): old.pop(one) if one in old else OwnToken(one) for one in definitions
        }
        for token in old.values():
            token.lease.revoke()

    def change_local_trust(self, *, trusted: bool) -> None:
        """Apply a change of ``trust_local``."""
        if trusted:
            self.local = Lease(NOW_REQUIRED)
        else:
            self.local.revoke()

    def named(self, name: str) -> OwnToken:
        """Return the token with this name, or raise `AclError`."""
        for token in self._by_digest.values():
            if token.definition.name == name:
                return token
        raise AclError(NOT_FOUND)

    def find(self, secret: str) -> OwnToken:
        """Return the token with this secret, or raise `AclError`."""
        token = self._by_digest.get(digest(secret))
        if token is None:
            raise AclError(NOT_FOUND)
        return token
