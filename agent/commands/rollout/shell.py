"""Writes a command as one printable line, from which bash reads the same bytes again."""

import os
import shlex
lazy from collections.abc import Iterable

__all__ = ["pastable"]

_ESCAPES = {"\\": r"\\", "'": r"\'", "\n": r"\n", "\r": r"\r", "\t": r"\t"}


def pastable(words: Iterable[str]) -> str:
    """Join the words. Only one that is not printable needs ``$'…'``, which some shells lack."""
    return " ".join(map(_quoted, words))


def _quoted(word: str) -> str:
    if word.isprintable():
        return shlex.quote(word)
    return f"$'{''.join(map(_escaped, word))}'"


def _escaped(character: str) -> str:
    if character in _ESCAPES:
        return _ESCAPES[character]
    if character.isprintable():
        return character
    # Bytes, because \u depends on the shell's locale, and cannot express invalid UTF-8.
    return "".join(f"\\x{byte:02x}" for byte in os.fsencode(character))
