"""Joins the receipts of an event's parts, so that each member has one."""

from __future__ import annotations

import asyncio
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING, Self

from gossip.serf.event_log.receipts import Receipts
from gossip.serf.event_log.verdict import reason_at
from gossip.wire.receipt import Receipt, ReceiptState

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from gossip.api.firing import Collection

__all__ = ["JointCollection"]


class JointCollection:
    """Like a `Collection`, for one or more `parts`. The members in `unreachable` are `missed`.

    `origin` is the member that fired the event.
    """

    def __init__(
        self, parts: Sequence[Collection], unreachable: Iterable[str], *, origin: str, handled: bool
    ) -> None:
        self._origin = origin
        self._parts = parts
        self._missed = dict.fromkeys(unreachable, Receipt(ReceiptState.MISSED))
        self._handled = handled
        self._open = ExitStack()

    def __enter__(self) -> Self:
        for part in self._parts:
            self._open.enter_context(part)
        return self

    def __exit__(self, *_exception: object) -> None:
        self._open.close()

    async def wait(self, seconds: float | None = None) -> bool:
        """Wait for the end of all parts. Return False if `seconds` pass first."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                for part in self._parts:
                    await part.wait()
                return True
        return False

    def receipts(self) -> Receipts:
        """Return the states so far. A member has that of the part which names it."""
        members = self._parts[0].receipts().members
        for part in self._parts[1:]:
            members |= part.not_excluded()
        members = dict(sorted((members | self._missed).items()))
        reason = reason_at(members, self._origin, handled=self._handled)
        return Receipts(not reason, members, reason)
