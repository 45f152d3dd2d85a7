"""Tells a pool of one from a member that has not reached its pool, by the outcomes of its dials.

Receipts cover only the members that their sender knows. So those of a member that has met nobody
since its start are right only if there is nobody. Its dials give three kinds of evidence:

* All of them were answered by the member itself, or there were none. It is a pool of one.
* An address answered, but could not be joined. A pool is there, and the member is not in it.
* An address is closed or silent. This may be a pool's first machine, or one that is cut off.

`Cluster.deliver` reports this evidence as follows. "Own" means that the member's own receipt decides.

    the member                                                          complete   isolated
    has tried no address, or only its own                               own        false
    has a retry_join that still tries, or looks up for over a second    false      true
    has seeds, and none has answered, not even its own address          false      true
    got an answer from a seed or sibling, but could not join it         false      true
    has only found seeds, siblings or former peers closed or silent     own        true

In the last case, a former peer that is presumed failed, or awaited since a crash, has a bad receipt.

A hang-up or a reply in HTTP counts as an answer, unless the member's own address is a seed too. A
server that holds only the TCP port of a sibling does not count.
"""

import asyncio
from collections import deque
from contextlib import suppress
lazy from collections.abc import Callable, Collection, Iterable

from gossip.swim.push_pull import PushPullExchange
from gossip.system.resolve import MAX_RESOLVED
from gossip.wire.address import join_host_port
lazy from gossip.serf.node import Node
lazy from gossip.swim.exchange import Exchange
lazy from gossip.wire.address import Address

__all__ = ["Isolation"]

MAX_REFUSALS = 256
"""Addresses whose refusal is remembered. The oldest is forgotten first."""
NO_GOSSIP = ("closed the connection", "reset", "Broken pipe", "Connection lost", "an HTTP port")
"""Parts of the errors of a connection that ended without a member's reply."""


class Isolation:
    """What the dials of one member have shown, until it has joined.

    Args:
        is_own: whether an address is the member's own.

    Attributes:
        needs_answer: set before the start, if the member is no pool of one until a seed answers.
        sibling_runs: whether the worker at an address still runs. None if it is not a sibling's.
        has_missed: a seed had no address, or a dial failed.
    """

    def __init__(self, is_own: Callable[[Address], bool]) -> None:
        self.needs_answer = False
        self.sibling_runs: Callable[[Address], bool | None] = lambda _address: None
        self.has_missed = False
        self._is_own = is_own
        self._open_dials: list[Exchange] = []
        self._has_answer = False  # from the member itself, since it has not joined
        self._answered: deque[Address] = deque(maxlen=MAX_RESOLVED)  # no sibling's
        self._refusals: dict[Address, str] = {}

    def start(self, node: Node) -> None:
        """Begin to follow a node."""
        self._node = node

    @property
    def is_in_doubt(self) -> bool:
        """Whether a seed, a sibling or a peer of the snapshot has not answered."""
        awaits_another = not all(self._is_own(dial.address) for dial in self._open_dials)
        return self.has_missed or awaits_another or self._node.rejoining

    def problem(self) -> str:
        """Return why this member is not a pool of one, or "" if it may be."""
        if self._node.membership.transitions.name_reclaim.step is not None:
            return "the pool still lists it at another address"
        for address, reason in self._refusals.items():
            if self._shows_a_pool(address, reason):
                return f"{join_host_port(*address)} could not be joined: {reason}"
        return "no seed has answered" if self.needs_answer and not self._has_answer else ""

    def watch(self, dials: Iterable[Exchange]) -> None:
        """Follow these joins."""
        if not self._node.has_joined:
            for exchange in dials:
                self._open_dials.append(exchange)
                exchange.on_done(self._ended)

    async def wait_for_first_answer(self, seconds: float) -> None:
        """Wait for a seed that has this member's state, and so lists it, but has not answered yet."""
        await _wait_for(self._connected(), seconds, until=lambda: self._node.has_joined)

    @property
    def awaits_slow_seed(self) -> bool:
        """Whether only siblings have answered, and none knows a seed that has taken the connection."""
        slow = {dial.address for dial in self._slow_seeds()}
        if not slow or self._has_answer_of_seed() or not self._node.has_joined:
            return False
        return not any(record.info.address in slow for record in self._node.membership.table)

    async def wait_for_slow_seed(self, seconds: float) -> None:
        """Wait while `awaits_slow_seed`."""
        await _wait_for(self._slow_seeds(), seconds, until=self._has_answer_of_seed)

    def _has_answer_of_seed(self) -> bool:
        """Ask this only while a seed is slow: `is_own` asks the kernel, even in virtual time."""
        return not all(map(self._is_own, self._answered))

    def _connected(self) -> list[Exchange]:
        dials = self._open_dials
        return [dial for dial in dials if isinstance(dial, PushPullExchange) and dial.is_connected]

    def _slow_seeds(self) -> list[Exchange]:
        return [dial for dial in self._connected() if self._is_seed(dial.address)]

    def _is_seed(self, address: Address) -> bool:
        return self.sibling_runs(address) is None and not self._is_own(address)

    def note_addresses(self, before: Iterable[Address], after: Collection[Address]) -> None:
        """Note a new lookup of some seeds. A former address is never dialed again, so drop it."""
        for address in set(before).difference(after):
            self._refusals.pop(address, None)
        # A name may gain our own address later, which is not dialed because it is a member's.
        self._has_answer |= self._node.membership.own.info.address in after

    def _ended(self, exchange: Exchange, _now: float) -> None:
        self._open_dials.remove(exchange)
        self._refusals.pop(exchange.address, None)
        if exchange.error is None:
            self._has_answer = True
            if (
                exchange.address not in self._answered
                and self.sibling_runs(exchange.address) is None
            ):
                self._answered.append(exchange.address)
            return
        self.has_missed = True
        refusal = self._node.membership.sender.last_refusal
        if refusal and refusal.dialed == exchange.address:
            self._refusals[exchange.address] = refusal.reason
            if len(self._refusals) > MAX_REFUSALS:
                del self._refusals[next(iter(self._refusals))]

    def _shows_a_pool(self, address: Address, reason: str) -> bool:
        if (runs := self.sibling_runs(address)) is not None:
            return runs  # one that closes hangs up, and is never dialed again
        # A member with another label hangs up, but so does a proxy before a machine that is down.
        # A first machine may be behind one, and is recognized by its own address among the seeds.
        return not (self._has_answer and any(part in reason for part in NO_GOSSIP))


async def _wait_for(dials: list[Exchange], seconds: float, *, until: Callable[[], bool]) -> None:
    """Wait until all these dials have ended, or one has made `until` true, for at most `seconds`."""
    ended = asyncio.Event()
    for dial in dials:
        dial.on_done(lambda _dial, _now: ended.set())
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            while not (all(dial.done for dial in dials) or until()):
                await ended.wait()
                ended.clear()
