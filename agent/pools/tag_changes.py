"""The file ``tag-changes``, which keeps the changes of ``gossip tags`` in the data directory.

The changes are stored with the configured tags on which they were made. So a start can follow the
rule of a reload: if the configured tags have changed, they win, and all changes are dropped for good.

    start with app=db, `gossip tags -set zone=b`    app=db, zone=b
    restart                                         app=db, zone=b
    restart with app=web                            app=web
    restart with app=db                             app=db

The setting ``role`` wins in the same way, but only over a change of that tag. A ``tags_file`` wins
over all changes.

`gossip.datadir` sets the file aside in a clone. A renamed or moved member keeps it, as it keeps its
services. `gossip.system.record_file.WholeFile` repeats a failed write, leaves an unreadable or newer
file alone, and keeps a copy of a damaged one.
"""

import asyncio
import logging
from typing import NamedTuple
lazy from collections.abc import Callable, Collection, Mapping
lazy from pathlib import Path

from agent.logs.lines import Value
from gossip.system.record_file import WholeFile
lazy from agent.config.schema import AgentConfig

__all__ = ["TagChanges"]

log = logging.getLogger(__name__)

WRITE_TIMEOUT = 5.0
"""Seconds that a request or a start waits for the disk. The write goes on afterwards."""


class _Tag(NamedTuple):
    """A tag, or its deletion if `value` is None. It is stored as JSON, so do not rename a field."""

    name: str
    value: str | None = None


class _Record(NamedTuple):
    """The file's only record: the `changes`, and the settings ``tags`` and ``role`` under them."""

    tags: tuple[_Tag, ...]
    role: str
    changes: tuple[_Tag, ...]


class TagChanges:
    """The changes that the next start applies. Without a `path`, none is stored."""

    def __init__(self, path: Path | None, config: AgentConfig) -> None:
        self._path = path
        self._configured = config.tags
        self._role = config.role
        self._changes: dict[str, str | None] = {}
        self._file = WholeFile(path, _Record, self._records)
        self._read_error: OSError | None = None

    @property
    def names(self) -> set[str]:
        """The names of the changed tags."""
        return set(self._changes)

    @property
    def tags(self) -> dict[str, str]:
        """The configured tags with the changes."""
        tags = {**self._configured, **self._changes}
        return {name: value for name, value in tags.items() if value is not None}

    async def load(self, is_allowed: Callable[[str, str | None], bool]) -> set[str]:
        """Read the file, and drop the changes that no longer apply.

        Returns:
            The names of those over which the configuration has won.
        """
        replaced = set()

        def take(record: _Record) -> None:
            has_same_tags = record.tags == _sorted(self._configured)
            for name, value in record.changes:
                if not has_same_tags or (name == "role" and record.role != self._role):
                    replaced.add(name)
                elif is_allowed(name, value):
                    self._changes[name] = value

        await self._file.load(take)
        self._read_error = self._file.error
        if self._file.stored != self._records():
            self._file.rewrite()
        return replaced

    def add(self, wanted: Mapping[str, str], deleted: Collection[str]) -> None:
        """Begin to store a further change."""
        changes = {**self._changes, **dict.fromkeys(deleted), **wanted}
        self._changes = {k: v for k, v in changes.items() if v != self._configured.get(k)}
        self._file.rewrite()
        self._file.try_again()

    def drop(self, names: Collection[str]) -> None:
        """Begin to drop the changes of some tags, so that a start has their configured values."""
        if self._changes.keys() & set(names):
            self._changes = {k: v for k, v in self._changes.items() if k not in names}
            self._file.rewrite()

    def reset(self, configured: Mapping[str, str]) -> None:
        """Begin to drop all changes, because these tags are configured from now on."""
        self._configured = configured
        if self._changes:
            self._changes = {}
            self._file.rewrite()

    async def written(self) -> bool:
        """Wait for the disk, and return whether it has the changes."""
        try:
            async with asyncio.timeout(WRITE_TIMEOUT):
                await self._file.written()
        except TimeoutError:
            log.warning("the changes of tags are not stored yet file=%s", Value(self._path))
            return False
        return self._path is not None and self._file.error is None

    async def close(self) -> None:
        """Write what is left. Idempotent."""
        await self._file.close()

    def warnings(self) -> list[str]:
        """Say what is wrong with the file, and how to repair it."""
        if error := self._read_error:
            if error.errno:
                step = "Let the agent's user read it, and restart the agent"
            else:  # a later release wrote it
                step = "Delete it, restart the agent, and repeat the changes"
            effect = "This agent started without the changes of `gossip tags`, and stores none"
            return [f"{effect}: {self._path} cannot be read: {error.strerror or error}. {step}."]
        found = []
        if loss := self._file.loss():
            found.append(
                f"This agent may lack earlier changes of `gossip tags`: {loss}."
                " Repeat them, and delete that copy in the data directory."
            )
        if error := self._file.error:
            found.append(
                f"A restart can undo the last changes of tags: {self._path} cannot be written:"
                f" {error.strerror or error}. The agent keeps trying."
            )
        return found

    def _records(self) -> list[_Record]:
        if not self._changes:
            return []
        return [_Record(_sorted(self._configured), self._role, _sorted(self._changes))]


def _sorted(tags: Mapping[str, str | None]) -> tuple[_Tag, ...]:
    return tuple(_Tag(name, tags[name]) for name in sorted(tags))
