"""The keyring in a file, in Serf's and Consul's format: a JSON list of base64 keys, primary first.

`KeyringFile` does its I/O in a thread, so a slow disk does not block the event loop.
"""

import asyncio
import json
import logging
lazy from collections.abc import Callable, Sequence
lazy from pathlib import Path

from gossip.errors import ConfigError
from gossip.system.files import remove_unfinished, write_private
from gossip.system.ownership import problem_with_file
from gossip.system.tasks import Tasks
from gossip.wire.keyring import Keyring, KeyringError, decode_key, encode_key, fingerprint
lazy from gossip.serf.keys.changes import KeyChange

__all__ = ["KeyringFile", "create_keyring", "read_keyring", "write_keyring"]

logger = logging.getLogger(__name__)

MAX_SIZE = 64 * 1024
"""Largest keyring file, in bytes."""
CLOSE_TIMEOUT = 3.0
"""Seconds that closing waits for the disk."""


def read_keyring(path: Path) -> tuple[bytes, ...] | None:
    """The keys of a file, primary first; None when there is no such file.

    Raises:
        ConfigError: the file is unreadable, accessible to other users or has no usable keys. The
            message never shows a key.
    """
    try:
        text = _read(path)
    except OSError as error:
        raise ConfigError(f"cannot read keyring file {path}: {error.strerror or error}") from None
    if text is None:
        return None
    if len(text) > MAX_SIZE:
        raise ConfigError(f"keyring file {path} is larger than {MAX_SIZE} bytes")
    try:
        listed = json.loads(text)
    except ValueError, RecursionError:
        listed = None
    if not isinstance(listed, list) or not all(isinstance(key, str) for key in listed):
        raise ConfigError(f"keyring file {path} is not a JSON list of base64 keys")
    if not listed:
        raise ConfigError(f"keyring file {path} contains no keys")
    keys: list[bytes] = []
    for number, key in enumerate(listed, 1):
        try:
            keys.append(decode_key(key))
        except KeyringError as error:
            raise ConfigError(f"keyring file {path}, key {number}: {error}") from None
    return tuple(keys)


def _read(path: Path) -> bytes | None:
    """Check the file's permissions and read up to `MAX_SIZE` + 1 bytes; None if it is missing."""
    try:
        with path.open("rb") as file:
            problem = problem_with_file(path, "keyring file", private=True, file=file.fileno())
            text = file.read(MAX_SIZE + 1)
    except FileNotFoundError:
        problem, text = problem_with_file(path, "keyring file", private=True), None
    if problem:
        raise ConfigError(problem)
    return text


def write_keyring(path: Path, keys: Sequence[bytes]) -> None:
    """Replace the file atomically, in exactly Serf's format.

    Raises:
        OSError: the write failed.
    """
    write_private(path, json.dumps([encode_key(key) for key in keys], indent=2).encode())


async def create_keyring(path: Path, keys: Sequence[bytes]) -> None:
    """Write a pool's first keyring in a thread. Raise `ConfigError` if that fails."""
    try:
        await asyncio.to_thread(write_keyring, path, keys)
    except OSError as error:
        raise ConfigError(f"cannot write keyring file {path}: {error.strerror or error}") from None
    logger.info("keyring file %s is new, keys %s", path, _fingerprints(keys))


class KeyringFile:
    """A cluster's keyring file, read at startup and written before each key change.

    `wake` is called after the node has received the result of a write.
    """

    def __init__(self, path: Path, clock: Callable[[], float], wake: Callable[[], None]) -> None:
        self._path = path
        self._clock = clock
        self._wake = wake
        self._tasks = Tasks(logger)
        self._write: asyncio.Future[None] | None = None

    async def read(self) -> tuple[bytes, ...]:
        """Return the file's keys, or none without a file. Raise `ConfigError` if it is unusable."""
        return await asyncio.to_thread(self._read) or ()

    async def choose(
        self, keys: tuple[bytes, ...], configured: Sequence[bytes]
    ) -> tuple[bytes, ...]:
        """Return the `keys` that were read. Without any, save and return the configured keys.

        Raises:
            ConfigError: the file cannot be written.
        """
        if not keys:
            if configured:
                await create_keyring(self._path, configured)
            return tuple(configured)
        shown = _fingerprints(keys)
        if configured and configured[0] not in keys:
            logger.warning(
                "keyring file %s (keys %s) is used, and not the configured key %s, which it lacks",
                self._path, shown, fingerprint(configured[0]),
            )  # fmt: skip
        else:
            logger.info("keyring file %s is used, keys %s", self._path, shown)
        return keys

    def _read(self) -> tuple[bytes, ...] | None:
        """Read the keys and remove temporary files left by a killed process."""
        keys = read_keyring(self._path)
        path = self._path.resolve()
        try:
            remove_unfinished(path.parent, path.name)
        except OSError as error:
            logger.warning("cannot remove temporary copies of keyring file %s: %s", path, error)
        return keys

    def save(self, change: KeyChange) -> None:
        """Write a change in a thread and report the result to the node."""
        self._tasks.spawn(self._save(change))

    async def close(self) -> None:
        """Wait up to `CLOSE_TIMEOUT` for a write, so that the next start reads its result."""
        if self._write is not None:
            _, pending = await asyncio.wait([self._write], timeout=CLOSE_TIMEOUT)
            if pending:
                logger.warning(
                    "timed out writing keyring file %s; a change may be lost", self._path
                )
        await self._tasks.cancel()

    async def _save(self, change: KeyChange) -> None:
        loop = asyncio.get_running_loop()
        self._write = loop.run_in_executor(None, write_keyring, self._path, change.keys)
        failure: str | None = None
        try:
            await self._write
        except OSError as error:
            failure = error.strerror or str(error)
        change.saved(failure, self._clock())
        self._wake()


def _fingerprints(keys: Sequence[bytes]) -> str:
    return ", ".join(map(fingerprint, Keyring(keys).keys))
