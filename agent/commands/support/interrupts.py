"""Signal handling for commands that must not leave a child process behind."""

import signal
from typing import Any, Self

__all__ = ["Interrupts"]


class Interrupts:
    """Turns the given signals into `KeyboardInterrupt` inside a ``with`` block.

    Attributes:
        deferred: signals are only recorded, until `resume`.
        received: a signal has arrived.
    """

    def __init__(self, *signals: signal.Signals) -> None:
        self.deferred = False
        self.received = False
        self._signals = signals
        self._before: dict[signal.Signals, Any] = {}

    def __enter__(self) -> Self:
        self._before = {number: signal.signal(number, self._handle) for number in self._signals}
        return self

    def __exit__(self, *_error: object) -> None:
        for number, handler in self._before.items():
            signal.signal(number, handler)

    def resume(self) -> None:
        """Stop deferring, and raise `KeyboardInterrupt` if a signal arrived meanwhile."""
        self.deferred = False
        if self.received:
            raise KeyboardInterrupt

    def _handle(self, _number: int, _frame: object) -> None:
        self.received = True
        if not self.deferred:
            raise KeyboardInterrupt
