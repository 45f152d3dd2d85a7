"""A temporary folder that is removed even if its owner is killed."""

import subprocess
import tempfile
from pathlib import Path
lazy from types import TracebackType

__all__ = ["ScratchFolder"]

_SWEEP = """
cat >/dev/null
for _ in 1 2 3 4 5 6 7 8 9 10; do
  rm -rf -- "$1" 2>/dev/null && exit
  sleep 0.1
done
"""
"""Retries because the children of a killed owner may still write before they die."""


class ScratchFolder:
    """A context manager that creates a temporary folder.

    A helper shell removes the folder when its pipe from this process closes.
    """

    def __init__(self, prefix: str) -> None:
        self._prefix = prefix
        self._sweeper: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Path:
        folder = tempfile.mkdtemp(prefix=self._prefix)
        try:
            self._sweeper = subprocess.Popen(
                ["sh", "-c", _SWEEP, "sweeper", folder],
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                start_new_session=True,  # keep Ctrl-C away from the shell
                cwd="/",
            )
        except OSError:
            Path(folder).rmdir()
            raise
        return Path(folder)

    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        assert self._sweeper is not None  # noqa: S101 - entered
        self._sweeper.communicate()
