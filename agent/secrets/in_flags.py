"""Secrets that a command line names without showing them: other users of a machine see its arguments.

    -encrypt=-              the key is the next line of standard input
    -encrypt-file=/a/path   the key is the first line of a file

Every flag of the agent with a secret can be given so.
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
"""In the place of a secret: the next line of standard input."""
_MAX_LINE = 8 * 1024
"""Characters; as long as the longest token."""


def read_secret() -> str:
    """The next line of standard input; empty when there is none."""
    if not sys.stdin:
        return ""
    return secret_line(sys.stdin.readline(_MAX_LINE).encode("utf-8", "surrogateescape"))


def secret_line(data: bytes) -> str:
    """The text of a line without white space around it, which secrets do not have.

    In UTF-16 the line break is two bytes, of which reading a line takes the other one or leaves it.
    """
    from gossip.texts import decode_text  # noqa: PLC0415 - few commands take a secret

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
        with open(path, "rb") as file:  # noqa: PTH123 - as short as that
            line = secret_line(file.readline(_MAX_LINE))
    except OSError as error:
        raise UsageError([f"flag -{flag}: {path}: {error.strerror or error}"]) from None
    if not line:
        raise UsageError([f"flag -{flag}: {path}: its first line is empty"])
    return line


def file_flag(flag: Flag) -> Flag:
    """The flag that names a file with the value of a secret one."""
    return Flag(
        f"{flag.name}-file",
        f"File whose first line is what -{flag.name} takes, which other users of the machine cannot see.",
        value="path",
        many=flag.many,
    )


class SecretFlags:
    """Puts the secrets in the place of what stands for them on a command line.

    Args:
        flags: the secret ones.

    Attributes:
        files: those with secrets that the last command line named; `parse` adds the files with settings.
    """

    def __init__(self, flags: Iterable[Flag]) -> None:
        self._names = frozenset(flag.name for flag in flags)
        self._lines: dict[str, str] = {}
        self.files: list[str] = []

    def fill_in(self, parsed: ParsedFlags) -> None:
        """Replace each ``-`` and each name of a file by the secret.

        A command line may be read again, for a reload: what standard input gave is remembered, and
        files are read again. Several lines of standard input belong to the flags in their order.

        Mistakes are added to `parsed.errors`.
        """
        self.files = []
        for name in dict.fromkeys(name for name, _ in parsed.given):
            try:
                if name in self._names and parsed.values[name] == STDIN:
                    parsed.values[name] = self._line(name)
                elif (secret := name.removesuffix("-file")) in self._names and secret != name:
                    if secret in parsed.values:
                        raise UsageError([f"flag -{name}: excludes -{secret}"])
                    path = parsed.values[name]
                    parsed.values[secret] = read_secret_file(name, path)
                    self.files.append(path)
            except UsageError as error:
                parsed.errors += error.errors
                parsed.values.pop(name)  # one mistake, one error

    def _line(self, name: str) -> str:
        if name not in self._lines:
            if not (line := read_secret()):
                raise UsageError([f"flag -{name}: standard input has no line for it"])
            self._lines[name] = line
        return self._lines[name]
