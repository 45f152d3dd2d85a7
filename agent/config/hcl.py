r"""A parser for HCL version 1, the usual format of Consul's configuration.

Only pyhcl's lexer is used. Its parser loses keys of repeated blocks (``service {…} service {…}``)
and does not decode escapes such as ``\n``. As in Consul, a block or object becomes a list of one
dictionary, and a repeated block a longer list.
"""

from __future__ import annotations

import re
from typing import Any

__all__ = ["HclError", "parse_hcl"]

_MAX_DEPTH = 64
_POSITION = re.compile(r"Line (\d+), column \d+, index \d+: (.*)", re.DOTALL)
_ESCAPE = re.compile(
    r"\$\{[^{}]*\}"  # an interpolation is kept verbatim, including quotes
    r"|\\(?:x([0-9a-fA-F]{2})|u([0-9a-fA-F]{4})|U([0-9a-fA-F]{8})|([0-7]{3})|(.)|$)",
    re.DOTALL,
)
_UNIT = re.compile(r"(?:ms|[smhd])(?:\d+(?:ms|[smh])?)*\b(?![ \t]*[={])")
"""The rest of a duration after its first number. The lexer would take it for the next key."""
_CHARACTERS = {
    "a": "\a",
    "b": "\b",
    "f": "\f",
    "n": "\n",
    "r": "\r",
    "t": "\t",
    "v": "\v",
    '"': '"',
}
_BACKSLASH = "\ue000"
"""Placeholder for an escaped backslash, after which pyhcl would miss a closing quote."""


class HclError(ValueError):
    """A text is not HCL; the message names the line and does not quote it."""


def parse_hcl(text: str) -> tuple[dict[str, Any], list[str]]:
    r"""Parse text that has ``\n`` line endings and no byte-order mark.

    Returns:
        The values, and the duplicate keys other than blocks. The last duplicate wins.

    Raises:
        HclError: it is not HCL.
    """
    reader = _Reader(text)
    return reader.body(end=""), reader.duplicates


class _Reader:
    """A recursive descent parser over pyhcl's tokens."""

    def __init__(self, text: str) -> None:
        from hcl.lexer import Lexer  # noqa: PLC0415 - takes as long as all other imports of a command

        self._lexer = Lexer()
        self._lexer.input(text.replace("\\\\", f"\\{_BACKSLASH}"))
        self._depth = 0
        self.duplicates: list[str] = []
        self._next()

    def _next(self) -> None:
        try:
            token = self._lexer.token()
        except ValueError as error:
            found = _POSITION.match(str(error))
            raise HclError(f"{found[2]} in line {found[1]}" if found else "unknown text") from None
        self._kind: str = token.type if token else ""
        self._value: Any = token.value if token else None
        if self._kind == "STRING":
            self._value = self._string()
        elif self._kind == "NUMBER" and self._is_octal(token.lexpos):
            raise self._error("a number that begins with 0")
        elif self._kind in {"NUMBER", "FLOAT"} and self._has_unit():
            raise self._error('a duration that needs quotes, like "10s",')

    def _has_unit(self) -> bool:
        return bool(_UNIT.match(self._lexer.lex.lexdata, self._lexer.lex.lexpos))

    def _is_octal(self, start: int) -> bool:
        text = self._lexer.lex.lexdata[start : self._lexer.lex.lexpos].lstrip("-")
        return len(text) > 1 and text[0] == "0" and text[1] not in "xX"

    def _string(self) -> str:
        lex = self._lexer.lex
        if lex.lexdata[lex.lexpos - 1] == '"':
            text = lex.lexdata[lex.abs_start : lex.lexpos - 1]
            if "\n" in _ESCAPE.sub("", text):
                raise self._error("a string without its closing quote")
            return _ESCAPE.sub(self._character, text)
        text = lex.lexdata[lex.here_start : lex.lexpos].replace(_BACKSLASH, "\\")
        *lines, last = text.split("\n")
        indent = last.removesuffix(lex.here_identifier)
        if indent.strip():
            raise self._error(f"a line that ends in {lex.here_identifier}, which ends the text,")
        if lex.is_tabbed and all(line.startswith(indent) for line in lines):
            lines = [line.removeprefix(indent) for line in lines]
        return "".join(f"{line}\n" for line in lines)

    def _character(self, found: re.Match[str]) -> str:
        if found[0].startswith("$"):
            return found[0].replace(_BACKSLASH, "\\")
        short, middle, long, octal, letter = found.groups()
        number = int(octal, 8) if octal else int(short or middle or long or "-1", 16)
        if 0 <= number < 0x110000:
            return chr(number)
        if letter == _BACKSLASH:
            return "\\"
        if letter not in _CHARACTERS:
            raise self._error("an unknown escape")
        return _CHARACTERS[letter]

    def _error(self, what: str) -> HclError:
        return HclError(f"{what} in line {self._lexer.lex.lineno}")

    def _unexpected(self, wanted: str) -> HclError:
        found = {
            "": "the end of the file",
            "IDENTIFIER": "a word without quotes",
            "STRING": "a string",
            "COLON": '":"',
            "EQUAL": '"="',
            "RIGHTBRACE": '"}"',
        }.get(self._kind, "something else")
        return self._error(f"{found} where {wanted} is expected")

    def _skip(self, kind: str) -> bool:
        if self._kind != kind:
            return False
        self._next()
        return True

    def body(self, end: str) -> dict[str, Any]:
        """Parse keys and values up to and including the `end` token."""
        self._depth += 1
        if self._depth > _MAX_DEPTH:
            raise self._error("blocks nested too deeply")
        values: dict[str, Any] = {}
        is_block: dict[str, bool] = {}  # checking a growing list again would take quadratic time
        while self._kind != end:
            self._item(values, is_block)
            self._skip("COMMA")
        if end:
            self._next()
        self._depth -= 1
        return values

    def _item(self, values: dict[str, Any], is_block: dict[str, bool]) -> None:
        names = []
        while self._kind in {"IDENTIFIER", "STRING"}:
            names.append(self._value)
            self._next()
        if not names:
            raise self._unexpected("a key")
        if len(names) == 1 and self._skip("EQUAL"):
            value = self._read()
        elif self._skip("LEFTBRACE"):
            value = [self.body("RIGHTBRACE")]
        else:
            raise self._unexpected('"=" or "{"' if len(names) == 1 else '"{"')
        for label in reversed(names[1:]):
            value = [{label: value}]
        name = names[0]
        if name in values:
            if _is_block(value) and is_block[name]:
                values[name] += value
                return
            self.duplicates.append(name)
        values[name], is_block[name] = value, _is_block(value)

    def _read(self) -> Any:
        kind, value = self._kind, self._value
        if kind in {"BOOL", "NUMBER", "FLOAT", "STRING"}:
            self._next()
            return value
        if self._skip("LEFTBRACE"):
            return [self.body("RIGHTBRACE")]
        if self._skip("LEFTBRACKET"):
            return self._list()
        raise self._unexpected("a value")

    def _list(self) -> list[Any]:
        self._depth += 1
        if self._depth > _MAX_DEPTH:
            raise self._error("lists nested too deeply")
        values: list[Any] = []
        while not self._skip("RIGHTBRACKET"):
            value = self._read()
            values += value if _is_block(value) else [value]
            if self._kind != "RIGHTBRACKET" and not self._skip("COMMA"):
                raise self._unexpected('"," or "]"')
        self._depth -= 1
        return values


def _is_block(value: Any) -> bool:
    return isinstance(value, list) and bool(value) and all(isinstance(v, dict) for v in value)
