"""Quotes a payload for a message, so that it reads as a value and shows its white space."""

__all__ = ["quoted"]

MAX_SHOWN = 48
"""Characters of a payload in a message. A commit's hash has 40."""


def quoted(payload: bytes) -> str:
    """Return the start of a payload in double quotes, with escapes for unprintable characters."""
    text = payload.decode("utf-8", "surrogateescape")
    shown = "".join(map(_escaped, text[:MAX_SHOWN]))
    return f'"{shown}"...' if len(text) > MAX_SHOWN else f'"{shown}"'


def _escaped(character: str) -> str:
    if character in '"\\':
        return f"\\{character}"
    if character.isprintable():
        return character
    return repr(character.encode("utf-8", "surrogateescape"))[2:-1]
