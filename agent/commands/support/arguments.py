"""Positional arguments: subcommands, programs, and data given as text, ``@file`` or ``-``."""

import os
import sys
lazy from collections.abc import Mapping, Sequence
lazy from typing import BinaryIO

from agent.commands.support.base import CommandError
from agent.flags import UsageError
from agent.secrets.in_flags import STDIN
lazy from agent.commands.support.base import Context
lazy from gossip.system.texts import decode_text

__all__ = ["command_line", "read_data", "read_text", "subcommand"]

MAX_INPUT = 1024 * 1024
"""Bytes of the largest event's payload. Rules, token IDs and passwords are far smaller."""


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


def read_data(context: Context, argument: str, limit: int | None = MAX_INPUT) -> bytes:
    """Return the bytes of a file (``@path``), of stdin (``-``) or of the argument itself.

    An input beyond `limit` bytes is refused without reading it all, because it may never end.
    """
    if argument == STDIN:
        if context.flags.text("token") == STDIN:
            raise UsageError(["stdin cannot carry both the token and the data; use -token-file"])
        if not sys.stdin:
            raise CommandError("Error! Failed to read stdin: it is closed")
        return _read(sys.stdin.buffer, "stdin", limit)
    if not argument.startswith("@"):
        return os.fsencode(argument)
    try:
        with open(argument[1:], "rb") as file:  # noqa: PTH123 - pathlib costs 3 ms
            return _read(file, argument[1:], limit)
    except OSError as error:
        raise CommandError(
            f"Error! Failed to read file: {argument[1:]}: {error.strerror}; "
            "check the path, or use - and stdin for data that starts with @"
        ) from None


def read_text(context: Context, argument: str, limit: int | None = MAX_INPUT) -> str:
    """Like `read_data`, for text in UTF-8 or UTF-16 with any line endings."""
    try:
        return decode_text(read_data(context, argument, limit))
    except ValueError as error:
        raise CommandError(f"Error! Cannot read the text: {error}") from None


def _read(file: BinaryIO, name: str, limit: int | None) -> bytes:
    try:
        data = file.read(-1 if limit is None else limit + 1)
    except MemoryError:
        raise CommandError(f"Error! {name} does not fit in memory") from None
    if limit is not None and len(data) > limit:
        raise CommandError(f"Error! {name} exceeds the limit of {limit} bytes")
    return data
