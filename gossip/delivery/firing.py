"""Fires a cluster's user events at a pace that the pool can follow, and collects their receipts."""

import asyncio
from contextlib import contextmanager, suppress
from functools import cached_property
from math import inf
from typing import NamedTuple
lazy from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence

from gossip.arguments import checked_payload, checked_text
from gossip.delivery.early_leavers import AWAY, EarlyLeavers
from gossip.errors import LimitError
lazy from gossip.serf.event_log.receipts import Receipts
lazy from gossip.serf.node import Node
lazy from gossip.system.machine import Machine
lazy from gossip.wire.receipt import Receipt, Subject

__all__ = ["NOT_JOINED", "Collection", "Firing", "Sent"]

LARGE_LASTS = 8.0
"""Seconds in which one sender's large events may fill the log. Members must fetch them meanwhile."""
NOT_JOINED = "this member has not joined its pool yet"
"""The reason of receipts that cannot cover the pool."""


class Sent(NamedTuple):
    """The Lamport time, series and number of a fired event."""

    ltime: int
    series: bytes
    seq: int


class Collection:
    """Receipts that are being collected. Leaving its ``with`` block stops that.

    `earlier` are the final receipts of members that have answered and left before it began.
    """

    def __init__(
        self,
        node: Node,
        subject: Subject,
        seconds: float,
        clock: Callable[[], float],
        excluded: Sequence[str],
        *,
        asked: Sequence[str] | None,
        earlier: Mapping[str, Receipt],
    ) -> None:
        self._node = node
        self._clock = clock
        self._done = asyncio.Event()
        self._excluded = excluded
        self._earlier = earlier
        self._tally = node.ask_receipts(
            subject, seconds, clock(), on_done=self._end, excluded=excluded, asked=asked
        )

    def __enter__(self) -> Collection:  # noqa: PYI034 - it has no subclasses
        return self

    def __exit__(self, *_exception: object) -> None:
        if not self._tally.done:
            self._node.close_receipts(self._tally.number, self._clock())

    def _end(self, _now: float) -> None:
        self._done.set()

    async def wait(self, seconds: float | None = None) -> bool:
        """Wait for the end. Return False if `seconds` pass first."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._done.wait()
        return self._done.is_set()

    def receipts(self) -> Receipts:
        """Return the states so far."""
        return self._tally.receipts(self._earlier)

    def not_excluded(self) -> dict[str, Receipt]:
        """Return the states so far of the members that are asked. This is quick in a large pool."""
        members = self._tally.members
        asked = {name: members[name] for name in self._asked if name in members}
        return {**asked, **self._earlier}

    @cached_property
    def _asked(self) -> set[str]:
        return self._tally.members.keys() - self._excluded


class Firing:
    """Carries out `Cluster.fire`, and collects receipts for `Cluster.deliver` and the agent.

    Args:
        usable: returns the node, or raises `GossipError`.
        machine: returns the machine, for its clocks.
        wake: tells the driver that the node has output.
        reserve: waits until the next Lamport time may be used.
        stored: waits until the log's entries are released and synced.
    """

    def __init__(
        self,
        usable: Callable[[], Node],
        machine: Callable[[], Machine],
        wake: Callable[[], None],
        reserve: Callable[[], Awaitable[None]],
        stored: Callable[[], Awaitable[None]],
    ) -> None:
        self._usable = usable
        self._machine = machine
        self._wake = wake
        self._reserve = reserve
        self.stored = stored
        self._turn = asyncio.Lock()
        self._large_at = -inf
        self._requests: list[EarlyLeavers] = []  # those with reserved slots

    async def send(
        self,
        name: str,
        payload: bytes,
        *,
        coalesce: bool,
        large: bool,
        leavers: EarlyLeavers | None = None,
    ) -> Sent:
        """Fire an event; see `Cluster.fire`. For receipts, pass the `leavers` of `receipt_slots`."""
        sent = await self.begin(name, payload, coalesce=coalesce, large=large, leavers=leavers)
        await self.stored()
        return sent

    async def begin(
        self,
        name: str,
        payload: bytes,
        *,
        coalesce: bool,
        large: bool,
        leavers: EarlyLeavers | None = None,
    ) -> Sent:
        """`send` without the wait for the disk. One `stored` then serves many events."""
        node, machine = self._usable(), self._machine()
        clock = machine.clock
        checked_text("event name", name)
        payload = checked_payload("event payload", payload)
        if large and node.user_events.is_large(name, payload):
            now = clock()
            start = max(self._large_at, now)
            self._large_at = start + LARGE_LASTS * len(payload) / node.config.event_log_size
            await asyncio.sleep(start - now)
        async with self._turn:
            # The wait is for time to pass, not for a condition that somebody could set.
            while pause := node.event_pause(clock()):  # noqa: ASYNC110
                await asyncio.sleep(pause)
            await self._reserve()
            at = machine.wall()
            ltime = self._usable().user_event(
                name, payload, clock(), coalesce=coalesce, at=at, large=large
            )
            sent = Sent(ltime, *node.user_events.ordering.last_fired)
            if leavers is not None:
                leavers.note_firing(sent.series, sent.seq)
        self._wake()
        return sent

    def explained(self, error: LimitError, name: str, payload: bytes) -> LimitError:
        """Return the error of `send`, with the advice ``large=True`` if that would help."""
        with suppress(LimitError):
            if self._usable().user_events.is_large(checked_text("name", name), bytes(payload)):
                return LimitError(f"{error}; pass large=True for a payload of up to 1 MiB")
        return error

    @contextmanager
    def receipt_slots(self, events: int, *, handled: bool) -> Iterator[EarlyLeavers]:
        """Reserve room to `collect` for some events, so that none is fired if that would fail.

        Pass the result to each `send` and `collect` within the block.

        Raises:
            LimitError: too many events wait for receipts.
            GossipError: this member cannot collect them, or the cluster is closed.
        """
        node, clock = self._usable(), self._machine().clock
        node.receipts.check(sum(one.unused_slots for one in self._requests) + events - 1)
        leavers = EarlyLeavers(node, clock, self._wake, events=events, handled=handled)
        self._requests.append(leavers)
        try:
            yield leavers
        finally:
            self._requests.remove(leavers)
            leavers.close()

    def note_changes(self) -> None:
        """Note that the status of a member has changed."""
        for leavers in self._requests:
            leavers.check()

    def collect(
        self,
        subject: Subject,
        seconds: float,
        excluded: Sequence[str] = (),
        asked: Sequence[str] | None = None,
        *,
        leavers: EarlyLeavers | None = None,
    ) -> Collection:
        """Begin to collect the receipts of an event; see `ReceiptCollector.begin`.

        The members that have left since its firing count too, unless they are `excluded`.
        """
        node, clock = self._usable(), self._machine().clock
        final, owing = leavers.take(subject, excluded) if leavers else ({}, [])
        if owing:
            if asked is None:
                asked = [one.info.name for one in node.members if one.status not in AWAY]
            asked = [*asked, *owing]
        collection = Collection(node, subject, seconds, clock, excluded, asked=asked, earlier=final)
        self._wake()
        return collection
