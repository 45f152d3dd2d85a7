"""Read secret flags from stdin or files, because other users can see a process's arguments.

    -encrypt=-              the key is the next line of standard input
    -encrypt-file=/a/path   the key is the first line of a file

Every secret setting with a flag supports both forms.
"""

from __future__ import annotations

import sys

from agent.flags import Flag, UsageError

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable

    from agent.flags import ParsedFlags

__all__ = ["STDIN", "SecretFlags", "file_flag", "read_secret", "read_secret_file", "secret_line"]

STDIN = "-"
"""The flag value that reads the secret from the next line of standard input."""
_MAX_LINE = 8 * 1024
"""Line limit in characters, enough for the longest token."""


def read_secret() -> str:
    """The next line of standard input; empty when there is none."""
    if not sys.stdin:
        return ""
    return secret_line(sys.stdin.readline(_MAX_LINE).encode("utf-8", "surrogateescape"))


def secret_line(data: bytes) -> str:
    """Decode a line and strip surrounding white space.

    A UTF-16 line break has two bytes, so `readline` may leave a stray NUL at the end.
    """
    from gossip.system.texts import decode_text  # noqa: PLC0415 - few commands take a secret

    data = data.removesuffix(b"\n")
    data = data[:-1] if len(data) % 2 and data.endswith(b"\0") else data
    try:
        return decode_text(data).strip()
    except ValueError:
        return data.decode("utf-8", "replace").strip()


def read_secret_file(flag: str, path: str) -> str:
    """The first line of the file that a flag names.

    Raises:
        UsageError: the file cannot be read, or its first line is empty.
    """
    try:
        with open(path, "rb") as file:  # noqa: PTH123 - avoids importing pathlib
            line = secret_line(file.readline(_MAX_LINE))
    except OSError as error:
        raise UsageError([f"flag -{flag}: {path}: {error.strerror or error}"]) from None
    if not line:
        raise UsageError([f"flag -{flag}: {path}: its first line is empty"])
    return line


def file_flag(flag: Flag) -> Flag:
    """Return the ``-<name>-file`` variant of a secret flag."""
    return Flag(
        f"{flag.name}-file",
        f"Read -{flag.name} from the first line of this file, to keep it out of the process list.",
        value="path",
        many=flag.many,
    )


class SecretFlags:
    """Resolves the ``-`` and ``-<name>-file`` forms of the given secret flags.

    `files` lists the secret files of the last command line. `parse` adds the configuration files
    that contain secrets.
    """

    def __init__(self, flags: Iterable[Flag]) -> None:
        self._flags = {flag.name: flag for flag in flags}
        self._lines: dict[tuple[str, int], str] = {}
        self.files: list[str] = []

    def fill_in(self, parsed: ParsedFlags) -> None:
        """Replace each ``-`` and file name with the secret.

        Lines of standard input are assigned in flag order, and cached for reloads. Files are reread
        every time.

        Errors are added to `parsed.errors`.
        """
        self.files = []
        for name in dict.fromkeys(name for name, _ in parsed.given):
            try:
                if (flag := self._flags.get(name.removesuffix("-file"))) is None:
                    continue
                given = parsed.values[name] if flag.many else [parsed.values[name]]
                if name == flag.name:
                    found = [
                        self._line(name, position) if value == STDIN else value
                        for position, value in enumerate(given)
                    ]
                elif flag.name in parsed.values:
                    raise UsageError([f"flag -{name}: excludes -{flag.name}"])
                else:
                    found = [read_secret_file(name, path) for path in given]
                    self.files += given
                parsed.values[flag.name] = found if flag.many else found[0]
            except UsageError as error:
                parsed.errors += error.errors
                parsed.values.pop(name)  # avoid a second error about the same flag

    def _line(self, name: str, position: int) -> str:
        if (name, position) not in self._lines:
            if not (line := read_secret()):
                raise UsageError([f"flag -{name}: standard input has no line for it"])
            self._lines[name, position] = line
        return self._lines[name, position]
