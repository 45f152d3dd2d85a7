"""What the library needs if gevent has replaced threads by greenlets."""

import asyncio
import sys
import threading
from typing import override
lazy from collections.abc import Callable
lazy from contextvars import Context

__all__ = ["GreenletLoop", "threads_are_greenlets"]


def threads_are_greenlets() -> bool:
    """Whether gevent has patched `threading`."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("threading"))


class GreenletLoop(asyncio.SelectorEventLoop):
    """A loop for the greenlet that creates it. It wakes when another greenlet gives it work.

    All greenlets of a thread see the same running loop. So asyncio takes a worker for the loop itself,
    and passes on its result with `call_soon`. The loop would sleep on until its next timer, if any.
    """

    def __init__(self) -> None:
        self._greenlet = threading.get_ident()
        super().__init__()

    @override
    def call_soon[*Ts](
        self, callback: Callable[[*Ts], object], *args: *Ts, context: Context | None = None
    ) -> asyncio.Handle:
        if threading.get_ident() == self._greenlet:
            return super().call_soon(callback, *args, context=context)
        return self.call_soon_threadsafe(callback, *args, context=context)
