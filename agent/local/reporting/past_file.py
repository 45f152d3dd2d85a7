"""The file that keeps the last troubles across a restart; see `agent.local.reporting.past`.

It is written when a trouble is reported and when it ends. Only its owner can read it, because the
output of a check can hold secrets.

A file that is damaged or has another node's name is ignored, and replaced at the next trouble.
A file that cannot be read is left as it is.
"""

import json
import logging
from functools import partial
from typing import NamedTuple
lazy from collections.abc import Callable
lazy from pathlib import Path

from agent.local.reporting.past import MAX_TROUBLES
from agent.logs.lines import Value
from gossip.system.files import write_private
from gossip.system.paths import ABSENT
from gossip.system.records import from_data, to_data
from gossip.system.unreadable import warn_unreadable
from gossip.system.writer import Writer
lazy from agent.config.schema import AgentConfig
lazy from gossip.system.writer import Job
lazy from gossip.wire.report import PastTrouble

__all__ = ["PastFile"]

log = logging.getLogger(__name__)

VERSION = 1
MAX_BYTES = 1 << 20
RETRY_INTERVAL = 60.0
"""Seconds between attempts on a full disk. A stop makes one more."""


class _Content(NamedTuple):
    """The whole file. A copy of the data directory has another `node`, whose past this is not."""

    version: int
    node: str
    troubles: tuple[PastTrouble, ...]


class PastFile:
    """The file of one agent. Without a data directory, it stores nothing.

    Args:
        records: returns the troubles to store.
    """

    def __init__(self, config: AgentConfig, records: Callable[[], tuple[PastTrouble, ...]]) -> None:
        self._path = config.local_dir and config.local_dir / "past-troubles"
        self._node = config.node_name
        self._records = records
        self._is_outdated = False
        self._is_failing = False
        self._writer = Writer("past troubles", self._next_job, self._written, RETRY_INTERVAL)

    def read(self) -> tuple[PastTrouble, ...]:
        """Return the troubles of the last start. An unusable file gives a warning. Blocks."""
        if self._path is None:
            return ()
        try:
            content = _read(self._path)
        except ABSENT:
            return ()
        except OSError as error:
            warn_unreadable("the past troubles of checks", self._path, error)
            self._path = None
            return ()
        except (ValueError, RecursionError) as error:
            log.warning(
                "cannot read the past troubles of checks, so explain lacks them file=%s error=%s",
                *(Value(self._path), Value(error)),
            )
            return ()
        if content.node != self._node:
            log.info("ignoring the past troubles of another node name=%s", Value(content.node))
            return ()
        return content.troubles

    def write(self) -> None:
        """Bring the file up to date in the background."""
        self._is_outdated = True
        self._writer.write()

    async def close(self, seconds: float) -> None:
        """Finish writing, but wait at most `seconds`. Idempotent."""
        await self._writer.close(seconds)

    def _next_job(self) -> Job | None:
        if self._path is None or not self._is_outdated:
            return None
        self._is_outdated = False
        content = _Content(VERSION, self._node, self._records())
        return partial(write_private, self._path, json.dumps(to_data(content)).encode())

    def _written(self, error: OSError | None) -> None:
        if error is not None and not self._is_failing:
            log.warning("cannot save the past troubles of checks error=%s", Value(error))
        self._is_failing = error is not None
        self._is_outdated |= self._is_failing


def _read(path: Path) -> _Content:
    with path.open("rb") as file:
        content = from_data(_Content, json.loads(file.read(MAX_BYTES)))
    if content.version != VERSION:
        raise ValueError(f"its version is not {VERSION}")
    if len(content.troubles) > MAX_TROUBLES:
        raise ValueError(f"it has more than {MAX_TROUBLES} troubles")
    return content
