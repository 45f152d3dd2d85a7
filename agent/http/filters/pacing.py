"""Keeps filters from holding the event loop, however costly they are and however many arrive.

Matching starts in the first place that suits the filter and the list. When its time there is used
up, it starts again in the next one:

    the loop, `ON_LOOP` --> the quick thread, `QUICK` --> the slow thread, `SLOW` --> 400

Costly filters go straight to the slow thread, so they delay only each other.
"""

import asyncio
from contextlib import contextmanager, suppress
from time import thread_time
lazy from collections.abc import Callable, Iterator

from agent.http.error_responses import HttpError
from agent.http.filters.matching import ItemFilter, TimeUpError
from agent.http.filters.syntax import FilterError
from agent.overload import OverloadError
from agent.process.workers import worker
lazy from agent.http.filters.fields import Fields

__all__ = ["Pacer"]


ON_LOOP = 0.005
QUICK = 0.25
SLOW = 5.0
"""Seconds of CPU time that one request may spend on matching."""
MAX_WAITING = 256
"""Costly filters that wait to be compiled or matched. Further ones get 429."""


class Pacer:
    """Compiles and applies the filters of one listener."""

    def __init__(self) -> None:
        self._compiling = asyncio.Lock()
        self._waiting = 0

    async def compile(self, text: str, record: Fields) -> ItemFilter:
        """Compile a filter. Costly ones take turns, and get at most half of the loop's time.

        Raises:
            HttpError: 400.
            OverloadError: too many costly filters wait.
        """
        try:
            made = ItemFilter(text, record)
            if not made.is_costly:
                made.compile()
                return made
            with self._place_in_queue():
                async with self._compiling:
                    began = thread_time()
                    try:
                        made.compile()
                    finally:
                        await asyncio.sleep(thread_time() - began)
        except FilterError as error:
            raise HttpError(400, str(error)) from None
        return made

    async def apply[T](
        self, matches: ItemFilter, work: Callable[[], T], *, long: bool = False
    ) -> T:
        """Run `work`, which calls `matches` on immutable items. It may be run several times.

        `long` says that the list is too long for the loop.

        Raises:
            HttpError: 400, matching takes too long.
            OverloadError: too many costly filters wait.
        """
        run = asyncio.get_running_loop().run_in_executor
        if not matches.is_costly:
            if not long:
                with suppress(TimeUpError):
                    return matches.within(ON_LOOP, work)
            with suppress(TimeUpError):
                return await run(worker("quick-filters"), matches.within, QUICK, work)
        with self._place_in_queue(), suppress(TimeUpError):
            return await run(worker("slow-filters"), matches.within, SLOW, work)
        raise HttpError(400, f"The filter needs more than {SLOW:g}s for this list: simplify it")

    @contextmanager
    def _place_in_queue(self) -> Iterator[None]:
        if self._waiting >= MAX_WAITING:
            raise OverloadError(f"Too many costly filters: {MAX_WAITING} are waiting")
        self._waiting += 1
        try:
            yield
        finally:
            self._waiting -= 1
