"""Stop a sweep at a moment at which that loses nothing."""

import signal
import time
from contextlib import contextmanager
lazy from collections.abc import Iterator

__all__ = ["Signals"]

PATIENCE = 3.0
"""Seconds in which a second signal counts as a copy of the first. A later one is never put off."""


class Signals:
    """Lets SIGTERM and a lost terminal act as Ctrl-C, and can put all three off.

    An exception at any moment could lose a run that has just ended, or leave its agents running.
    """

    def __init__(self) -> None:
        self.arrived = False
        self._first_at = 0.0
        self._is_deferred = False

    @contextmanager
    def handled(self) -> Iterator[None]:
        """Handle the signals within the block."""
        numbers = [signal.SIGINT, signal.SIGTERM]
        if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:  # as nohup sets it
            numbers.append(signal.SIGHUP)
        before = {number: signal.signal(number, self._handle) for number in numbers}
        try:
            yield
        finally:
            for number, handler in before.items():
                signal.signal(number, handler)

    @contextmanager
    def deferred(self) -> Iterator[None]:
        """Only note in `arrived` that a signal came."""
        self._is_deferred = True
        try:
            yield
        finally:
            self._is_deferred = False

    def _handle(self, _number: int, _frame: object) -> None:
        if not self.arrived:
            self.arrived, self._first_at = True, time.monotonic()
        if not self._is_deferred or time.monotonic() - self._first_at > PATIENCE:
            raise KeyboardInterrupt
