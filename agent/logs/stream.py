"""The live log stream behind Serf's ``monitor`` command and ``/v1/agent/monitor``.

Entries arrive with secrets already redacted. Recent entries are kept for new watchers. Each watcher
has its own queue, and a slow one receives a `Gap` in place of lost entries. While a watcher wants
more detail than the configured level, our loggers are lowered to its level.
"""

import asyncio
import contextlib
import json
import logging
import time
from collections import deque
from typing import NamedTuple
lazy from collections.abc import Callable, Iterator

from gossip.delivery.subscriptions import Subscription
lazy from agent.logs.outlet import Outlet
lazy from gossip.events import Gap

__all__ = ["TRACE", "LogEntry", "LogStream", "lost"]

TRACE = 5
"""The level below DEBUG."""
KEPT = 512
"""The size of the history and of each watcher's queue, as in Serf and Consul."""
_OURS = ("agent", "gossip")  # the roots of our loggers
_NAMES = {
    TRACE: "TRACE",
    logging.DEBUG: "DEBUG",
    logging.INFO: "INFO",
    logging.WARNING: "WARN",
    logging.ERROR: "ERROR",
    logging.CRITICAL: "ERROR",
}


class LogEntry(NamedTuple):
    """A log record, formatted as one line with secrets redacted.

    Attributes:
        created: seconds since 1970.
        level: a `logging` level or `TRACE`.
        name: the logger's name.
        trace: a multi-line traceback, if any.
    """

    created: float
    level: int
    name: str
    message: str
    trace: str = ""

    @classmethod
    def warning(cls, name: str, message: str) -> LogEntry:
        """Make a warning about the log itself, for one reader."""
        return cls(time.time(), logging.WARNING, name, message)

    @property
    def level_name(self) -> str:
        """Consul's word for the level."""
        return _NAMES.get(self.level, str(self.level))

    def line(self) -> str:
        """The entry as Consul writes it, in UTC."""
        moment = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(self.created))
        level = f"[{self.level_name}]"
        return self._with_trace(
            f"{moment}.{int(self.created * 1000) % 1000:03d}Z {level:<7} {self.name}: {self.message}"
        )

    def serf_line(self) -> str:
        """The entry as Serf writes it, in local time."""
        moment = time.strftime("%Y/%m/%d %H:%M:%S", time.localtime(self.created))
        level = "ERR" if self.level >= logging.ERROR else self.level_name
        return self._with_trace(f"{moment} [{level}] {self.name}: {self.message}")

    def json_line(self) -> str:
        """The entry as a JSON object, with Consul's keys."""
        moment = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(self.created))
        entry = {
            "@level": self.level_name.lower(),
            "@message": self.message,
            "@module": self.name,
            "@timestamp": f"{moment}.{int(self.created * 1e6) % 1_000_000:06d}Z",
        }
        return json.dumps(
            entry | ({"stacktrace": self.trace} if self.trace else {}), separators=(",", ":")
        )

    def _with_trace(self, line: str) -> str:
        return f"{line}\n{self.trace}" if self.trace else line


class LogStream:
    """Recent log entries and the queues of their watchers.

    `publish` may be called from any thread. Other methods must run on an event loop.

    Attributes:
        outlets: the log's other destinations, whose dropped lines the metrics count.
    """

    def __init__(self) -> None:
        self.outlets: list[Outlet] = []
        self._recent: deque[LogEntry] = deque(maxlen=KEPT)
        self._watchers: dict[
            Subscription[LogEntry], tuple[int, asyncio.AbstractEventLoop]
        ] = {}  # each watcher's minimum level and loop

    def publish(self, entry: LogEntry) -> None:
        """Keep an entry, and queue it for every watcher that wants its level."""
        self._recent.append(entry)
        if not self._watchers:
            return
        try:
            here: asyncio.AbstractEventLoop | None = asyncio.get_running_loop()
        except RuntimeError:
            here = None
        for watcher, (level, loop) in list(self._watchers.items()):
            if entry.level < level:
                continue
            if loop is here:
                watcher.publish(entry)
            else:
                with contextlib.suppress(RuntimeError):  # that loop is closed
                    loop.call_soon_threadsafe(watcher.publish, entry)

    def recent(self, level: int) -> list[LogEntry]:
        """Return the stored entries at or above `level`, oldest first."""
        return [entry for entry in self._recent if entry.level >= level]

    @contextlib.contextmanager
    def watch(
        self, level: int, *, on_missed: Callable[[], None] | None = None
    ) -> Iterator[Subscription[LogEntry]]:
        """Subscribe to future entries at or above `level`.

        `on_missed` is called for each entry dropped from a full queue.
        """
        watcher: Subscription[LogEntry] = Subscription(KEPT, self._forget, on_missed)
        self._watchers[watcher] = (level, asyncio.get_running_loop())
        self.adjust()
        try:
            yield watcher
        finally:
            watcher.close()

    def adjust(self) -> None:
        """Set our loggers to the lowest watched level. Call this when the root level changes."""
        wanted = min((level for level, _ in self._watchers.values()), default=logging.CRITICAL)
        level = wanted if wanted < logging.getLogger().level else logging.NOTSET
        for name in _OURS:
            logging.getLogger(name).setLevel(level)

    def _forget(self, watcher: Subscription[LogEntry]) -> None:
        del self._watchers[watcher]
        self.adjust()


def lost(gap: Gap, show: Callable[[LogEntry], str]) -> str:
    """Format the line that reports lost entries to a watcher."""
    message = f"the watcher is too slow lines_lost={gap.missed}"
    return show(LogEntry.warning(__name__, message))
