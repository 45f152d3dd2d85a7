"""Positional arguments: subcommands, programs, and data given as text, ``@file`` or ``-``."""

from __future__ import annotations

import os
import sys

from agent.commands.support.base import CommandError
from agent.flags import UsageError
from agent.secrets.in_flags import STDIN

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from agent.commands.support.base import Context

__all__ = ["command_line", "read_data", "read_text", "subcommand"]


def subcommand(
    context: Context, command: str, own_flags: Mapping[str, Sequence[str]]
) -> tuple[str, list[str]]:
    """Return the subcommand and its arguments. Reject flags that belong to other subcommands."""
    name, *args = context.args or [""]
    if name not in own_flags:
        *names, last = own_flags
        raise UsageError([f"expects {', '.join(names)} or {last}"])
    foreign = {flag for flags in own_flags.values() for flag in flags} - set(own_flags[name])
    if wrong := [flag for flag in context.flags.values if flag in foreign]:
        raise UsageError(
            f"flag -{flag}: does not apply to gossip {command} {name}" for flag in wrong
        )
    return name, args


def command_line(context: Context, words: Sequence[str]) -> Sequence[str]:
    """Return the arguments that run `words` in a shell, or directly with ``-shell=false``."""
    if not context.flags.values.get("shell", True):
        return words
    return [os.environ.get("SHELL") or "/bin/sh", "-c", " ".join(words)]


def read_data(context: Context, argument: str) -> bytes:
    """Return the bytes of a file (``@path``), of stdin (``-``) or of the argument itself."""
    if argument == STDIN:
        if context.flags.text("token") == STDIN:
            raise UsageError(["stdin cannot carry both the token and the data; use -token-file"])
        if not sys.stdin:
            raise CommandError("Error! Failed to read stdin: it is closed")
        return sys.stdin.buffer.read()
    if not argument.startswith("@"):
        return os.fsencode(argument)
    try:
        with open(argument[1:], "rb") as file:  # noqa: PTH123 - pathlib costs 3 ms
            return file.read()
    except OSError as error:
        raise CommandError(
            f"Error! Failed to read file: {argument[1:]}: {error.strerror}; "
            "check the path, or use - and stdin for data that starts with @"
        ) from None


def read_text(context: Context, argument: str) -> str:
    """Like `read_data`, for text in UTF-8 or UTF-16 with any line endings."""
    from gossip.system.texts import decode_text  # noqa: PLC0415 - keeps `gossip` out of short commands

    try:
        return decode_text(read_data(context, argument))
    except ValueError as error:
        raise CommandError(f"Error! Cannot read the text: {error}") from None
