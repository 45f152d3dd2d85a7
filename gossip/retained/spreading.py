"""Compares this member's retained events with those of others, and chooses those others.

    us: digest  -->  them: digest, checksums  -->  us: checksums, entries  -->  them: entries

It ends as soon as the digests are equal. A member whose table changes tells its `SUCCESSORS` in the
order of names, which reaches everybody, and `SHORTCUTS` random members, which makes that quick.
Push/pulls repair what is left. Calls use the channels of `gossip.calls.reports`.
"""

import asyncio
from bisect import bisect_left
lazy from collections.abc import Callable, Iterable, Iterator
lazy from random import Random

from gossip.errors import AskUnsupportedError, GossipError, NoHandlerError
from gossip.system.tasks import start_task
from gossip.wire.retained import RETAINED_QUERY, STORED_QUERY, Comparison, decode_comparison
lazy from gossip.calls.reports import Reports

__all__ = ["Spreading"]

SUCCESSORS = 2
SHORTCUTS = 2
MAX_PASSED_OVER = 16
"""Members without retained events, such as Serf, that are tried in the search for each successor."""
MAX_FAILED = 2
"""The same for members that do not answer, since each costs a timeout."""
MAX_DISKS = 8
"""Members that are asked whether they have stored a change, if this one has not."""


class Spreading:
    """The asking side of one member.

    Args:
        reports: makes the calls.
        opening: returns our first message.
        respond: merges the message of a member, and returns our next one.
        dice: chooses the shortcuts.
    """

    def __init__(
        self,
        reports: Reports,
        opening: Callable[[], Comparison],
        respond: Callable[[Comparison], Comparison],
        dice: Random,
    ) -> None:
        self._reports = reports
        self._opening = opening
        self._respond = respond
        self._dice = dice

    async def tell_pool(self, own: str, others: Iterable[str]) -> None:
        """Compare with the successors and with some random members."""
        ring = _ring(own, others)
        farther = ring[SUCCESSORS:]
        shortcuts = self._dice.sample(farther, min(SHORTCUTS, len(farther)))
        candidates = iter(ring)
        searches = (self._compare_with_first(candidates) for _ in range(SUCCESSORS))
        await asyncio.gather(*searches, *map(self.compare_with, shortcuts))

    async def welcome(self, own: str, others: Iterable[str], joined: set[str]) -> str:
        """Compare with the first successor that retains events, if that may be one that has `joined`.

        Return its name if it has not answered.
        """
        ring = _ring(own, others)[:MAX_PASSED_OVER]
        while not joined.isdisjoint(ring):
            name = ring.pop(0)
            if (has_worked := await self.compare_with(name)) is not None:
                return "" if has_worked else name
        return ""

    async def find_disk(self, others: list[str], checksum: bytes) -> bool:
        """Return True as soon as one of some random members has an entry on its disk."""
        chosen = self._dice.sample(others, min(MAX_DISKS, len(others)))
        questions = [start_task(self._has_stored(name, checksum)) for name in chosen]
        try:
            for answer in asyncio.as_completed(questions):
                if await answer:
                    return True
            return False
        finally:
            for question in questions:
                question.cancel()

    async def _has_stored(self, member: str, checksum: bytes) -> bool:
        if not await self.compare_with(member):  # the entry may not have reached it yet
            return False
        try:
            return await self._reports.call(member, STORED_QUERY, checksum) == checksum
        except GossipError:
            return False

    async def _compare_with_first(self, candidates: Iterator[str]) -> None:
        failed = 0
        for _, name in zip(range(MAX_PASSED_OVER), candidates, strict=False):
            has_worked = await self.compare_with(name)
            failed += has_worked is False
            if has_worked or failed == MAX_FAILED:
                return

    async def compare_with(self, member: str) -> bool | None:
        """Exchange what differs. Return whether that worked, or None if it takes no such call."""
        ours = self._opening()
        try:
            for _ in range(2):
                answer = await self._reports.call(member, RETAINED_QUERY, ours.encode())
                theirs = decode_comparison(answer)
                ours = self._respond(theirs)
                if theirs.known is None:
                    break
        except AskUnsupportedError, NoHandlerError:
            return None
        except GossipError:
            return False
        return True


def _ring(own: str, others: Iterable[str]) -> list[str]:
    """Return the names in order, from our successor on and round to our predecessor."""
    names = sorted(others)
    start = bisect_left(names, own)
    return names[start:] + names[:start]
