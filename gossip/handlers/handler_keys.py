"""Finds the key under which a handler's runs are stored, also when its progress file is gone.

A key never changes. It is the name that the handler's progress file had at first, so a handler that
is removed and added again finds its runs. But an edit renames that file, and release 0.5.0 made keys
of another kind. For such handlers, a small file maps the name to the key.
"""

from itertools import count
from typing import NamedTuple
lazy from pathlib import Path

from gossip.system.record_file import RecordFile
lazy from gossip.handlers.cursors import ProgressFile

__all__ = ["HandlerKeys"]

MAX_ALIASES = 256


class _Alias(NamedTuple):
    """A line of the file."""

    name: str
    key: str


class HandlerKeys:
    """The keys of one member's handlers. Without a `path`, they are kept in memory only."""

    def __init__(self, path: Path | None) -> None:
        self._aliases: dict[str, _Alias] = {}
        self._given: dict[ProgressFile, str] = {}
        self._file = RecordFile(path, _Alias, lambda: list(self._aliases.values()))

    async def open(self) -> None:
        """Load the file."""
        await self._file.load(self._keep)

    async def close(self) -> None:
        """Write what is left. Idempotent."""
        await self._file.close()

    def assign(self, file: ProgressFile) -> str:
        """Return the key of a progress file's handler. Call it again when the file is renamed."""
        self._given = {one: key for one, key in self._given.items() if not one.is_deleted}
        alias = self._aliases.get(file.name)
        usual = alias.key if alias else file.name
        saved = file.state.key if file.state else ""
        key = saved or self._given.get(file) or self._unused(usual)
        self._given[file] = key
        if key != usual:
            self._keep(_Alias(file.name, key))
            self._file.add([self._aliases[file.name]])
        return key

    def _unused(self, key: str) -> str:
        """Vary a key if an edited handler has taken it along."""
        if key not in self._given.values():
            return key
        used = {*self._given.values(), *(alias.key for alias in self._aliases.values())}
        variants = (f"{key}.{number}" for number in count(2))
        return next(variant for variant in variants if variant not in used)

    def _keep(self, alias: _Alias) -> None:
        self._aliases.pop(alias.name, None)
        self._aliases[alias.name] = alias
        if len(self._aliases) > MAX_ALIASES:
            del self._aliases[next(iter(self._aliases))]
