"""Carries out `Cluster.deliver`: what it waits for, and when its receipts cannot be complete.

    fire --> wait for a rejoin or a slow seed --> wait for old failures --> collect receipts --> judge

The waits come after the fire, which so keeps its place in the order of events. Each takes at most
half of the time that is left. After a crash, the old failures also show which awaited peers have
left meanwhile.

`gossip/roster/` decides whom to ask, and `gossip.joining.isolation` whether a member that has met
nobody is a pool of one.
"""

import asyncio
from dataclasses import dataclass, replace
from typing import Protocol
lazy from collections.abc import Awaitable, Callable

from gossip.delivery.firing import NOT_JOINED
from gossip.serf.event_log.receipts import Receipts
from gossip.serf.event_log.verdict import FAILURES_UNKNOWN, NO_EVIDENCE
from gossip.wire.receipt import Receipt, ReceiptState
lazy from gossip.delivery.early_leavers import EarlyLeavers
lazy from gossip.delivery.firing import Firing, Sent

__all__ = ["NOT_BACK", "Deliverer"]

NOT_BACK = "some members have not been seen since this member started"


class _Isolation(Protocol):
    """What a delivery needs from `gossip.joining.isolation.Isolation`."""

    @property
    def is_in_doubt(self) -> bool: ...

    @property
    def awaits_slow_seed(self) -> bool: ...

    async def wait_for_slow_seed(self, seconds: float) -> None: ...


class _Joiner(Protocol):
    """What a delivery needs from `gossip.joining.retry.Joiner`."""

    @property
    def isolation(self) -> _Isolation: ...

    def why_not_joined(self) -> str: ...

    async def wait_for_lookups(self, within: float) -> None: ...


class _Internals(Protocol):
    """What a delivery needs from `gossip.internals.Internals`."""

    @property
    def has_joined(self) -> bool: ...

    @property
    def lacks_failures(self) -> bool: ...

    @property
    def ended_siblings(self) -> Callable[[], set[str]]: ...

    @property
    def follows_crash(self) -> bool: ...

    @property
    def expects_former_pool(self) -> bool: ...

    @property
    def expects_news_of_awaited(self) -> bool: ...

    async def wait_for_former_pool(self, seconds: float) -> None: ...

    async def wait_for_failures(self, seconds: float) -> None: ...

    async def wait_for_news_of_awaited(self, seconds: float) -> None: ...


class _Roster(Protocol):
    """What a delivery needs from `gossip.roster.roster.Roster`."""

    lacks_failures: bool

    def owing_receipts(self) -> list[str] | None: ...

    def not_back(self) -> list[str]: ...


@dataclass(slots=True, kw_only=True)
class Deliverer:
    """Fires the events of one member, and returns their receipts.

    Attributes:
        take_roster: returns who counts now, given the siblings that had ended before the fire.
    """

    firing: Firing
    joiner: _Joiner
    internals: _Internals
    clock: Callable[[], float]
    is_closed: Callable[[], bool]
    is_worker: bool
    take_roster: Callable[[set[str]], _Roster]

    async def deliver(
        self, send: Callable[[EarlyLeavers], Awaitable[Sent]], seconds: float, *, handled: bool
    ) -> Receipts:
        """Fire an event with `send`, and collect its receipts for at most `seconds`."""
        isolation = self.joiner.isolation
        with self.firing.receipt_slots(1, handled=handled) as leavers:
            ended_at_firing = self.internals.ended_siblings()
            sent = await send(leavers)
            if self.internals.expects_former_pool:
                seconds = await self._spend_half(seconds, self.internals.wait_for_former_pool)
                if self.is_closed():
                    return Receipts(complete=False, members={}, reason=NOT_JOINED)
            if self.is_worker and isolation.awaits_slow_seed:
                seconds = await self._spend_half(seconds, isolation.wait_for_slow_seed)
                if self.is_closed():
                    return Receipts(complete=False, members={}, reason=NOT_JOINED)
            if self.internals.lacks_failures:
                seconds = await self._spend_half(seconds, self.internals.wait_for_failures)
                if self.is_closed():
                    return Receipts(complete=False, members={}, reason=FAILURES_UNKNOWN)
            if self.internals.follows_crash and self.internals.expects_news_of_awaited:
                seconds = await self._spend_half(seconds, self.internals.wait_for_news_of_awaited)
                if self.is_closed():
                    return Receipts(complete=False, members={}, reason=NOT_BACK)
            roster = self.take_roster(ended_at_firing)
            subject = sent.series, sent.seq, handled
            asked = roster.owing_receipts()
            not_back = roster.not_back()  # at the same instant, since one may return at any wait
            collection = self.firing.collect(subject, seconds, asked=asked, leavers=leavers)
        with collection:
            reason, is_isolated = await self._isolation(seconds)
            await collection.wait()
            receipts = _with_awaited(collection.receipts(), not_back)
        doubt = FAILURES_UNKNOWN if roster.lacks_failures else ""
        reason = reason or doubt or receipts.reason
        return replace(receipts, complete=not reason, reason=reason, isolated=is_isolated)

    async def _spend_half(self, seconds: float, wait: Callable[[float], Awaitable[None]]) -> float:
        """Let `wait` take at most half of `seconds`, and return the rest."""
        began = self.clock()
        await wait(seconds / 2)
        return max(seconds - (self.clock() - began), seconds / 2)

    async def _isolation(self, within: float) -> tuple[str, bool]:
        """Return why receipts that begin now cannot be complete, and `Receipts.isolated`."""
        if self.internals.has_joined:
            return "", False
        if not (reason := self.joiner.why_not_joined()):
            await asyncio.sleep(0)  # the caller may just have created a task for `retry_join`
            reason = self.joiner.why_not_joined()
        if reason:
            await self.joiner.wait_for_lookups(within)
            if not self.internals.has_joined:  # a join meanwhile has not added to these receipts
                reason = self.joiner.why_not_joined()
        return reason, bool(reason) or self.joiner.isolation.is_in_doubt


def _with_awaited(receipts: Receipts, not_back: list[str]) -> Receipts:
    """Add the awaited peers as `silent`. Nothing waits for them, because they may be gone for good."""
    unheard = [name for name in not_back if name not in receipts.members]
    if not unheard:
        return receipts
    silent = dict.fromkeys(unheard, Receipt(ReceiptState.SILENT))
    members = dict(sorted((receipts.members | silent).items()))
    reason = NOT_BACK if receipts.reason in {"", *NO_EVIDENCE} else receipts.reason
    return Receipts(complete=False, members=members, reason=reason)
