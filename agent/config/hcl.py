"""A parser for HCL version 1, the usual format of Consul's configuration.

As in Consul, a block or object becomes a list of one dictionary, and a repeated block
(``service {…} service {…}``) a longer list.
"""

from typing import Any

from agent.config.hcl_lexer import HclError, Kind, Lexer, Token

__all__ = ["HclError", "parse_hcl"]

_MAX_DEPTH = 64
# Tuples, because a set would call the hash of an `Enum`, which is written in Python.
_NAMES = (Kind.WORD, Kind.STRING)
_SCALARS = (Kind.STRING, Kind.BOOL, Kind.NUMBER)
_END_OF_TEXT = Token(Kind.END, "")
_END_OF_BLOCK = Token(Kind.SIGN, "}")


def parse_hcl(text: str, *, exponents: bool = False) -> tuple[dict[str, Any], list[str]]:
    r"""Parse text that has ``\n`` line endings and no byte-order mark.

    Args:
        text: settings or ACL rules.
        exponents: accept a whole number such as ``1e3``. ACL rules must not: a stored token whose
            rules are refused would gain rights by an upgrade.

    Returns:
        The values, and the duplicate keys other than blocks. The last duplicate wins.

    Raises:
        HclError: it is not HCL.
    """
    reader = _Reader(Lexer(text, exponents=exponents))
    return reader.body(_END_OF_TEXT), reader.duplicates


class _Reader:
    """A recursive descent parser that looks one token ahead."""

    def __init__(self, lexer: Lexer) -> None:
        self._lexer = lexer
        self._token = self._lexer.read()
        self._depth = 0
        self.duplicates: list[str] = []

    def _next(self) -> None:
        self._token = self._lexer.read()

    def _unexpected(self, wanted: str) -> HclError:
        match self._token:
            case Token(Kind.END):
                found = "the end of the file"
            case Token(Kind.WORD):
                found = "a word without quotes"
            case Token(Kind.STRING):
                found = "a string"
            case Token(Kind.SIGN, ":" | "=" | "}" as sign):
                found = f'"{sign}"'
            case _:
                found = "something else"
        return self._lexer.error(f"{found} where {wanted} is expected")

    def _is_at(self, sign: str) -> bool:
        return self._token.kind is Kind.SIGN and self._token.value == sign

    def _skip(self, sign: str) -> bool:
        if not self._is_at(sign):
            return False
        self._next()
        return True

    def body(self, end: Token) -> dict[str, Any]:
        """Parse keys and values up to and including the `end` token."""
        self._depth += 1
        if self._depth > _MAX_DEPTH:
            raise self._lexer.error("blocks nested too deeply")
        values: dict[str, Any] = {}
        is_block: dict[str, bool] = {}  # checking a growing list again would take quadratic time
        while self._token != end:
            self._item(values, is_block)
            self._skip(",")
        self._next()
        self._depth -= 1
        return values

    def _item(self, values: dict[str, Any], is_block: dict[str, bool]) -> None:
        names: list[str] = []
        while self._token.kind in _NAMES:
            names.append(str(self._token.value))
            self._next()
        if not names:
            raise self._unexpected("a key")
        if len(names) == 1 and self._skip("="):
            value = self._read()
        elif self._skip("{"):
            value = [self.body(_END_OF_BLOCK)]
        else:
            raise self._unexpected('"=" or "{"' if len(names) == 1 else '"{"')
        for label in reversed(names[1:]):
            value = [{label: value}]
        name = names[0]
        if name in values:
            if is_block[name] and _is_block(value):
                values[name] += value
                return
            self.duplicates.append(name)
        values[name] = value
        is_block[name] = _is_block(value)

    def _read(self) -> Any:
        if self._token.kind in _SCALARS:
            value = self._token.value
            self._next()
            return value
        if self._skip("{"):
            return [self.body(_END_OF_BLOCK)]
        if self._skip("["):
            return self._list()
        raise self._unexpected("a value")

    def _list(self) -> list[Any]:
        self._depth += 1
        if self._depth > _MAX_DEPTH:
            raise self._lexer.error("lists nested too deeply")
        values: list[Any] = []
        while not self._skip("]"):
            value = self._read()
            values += value if _is_block(value) else [value]
            if not self._is_at("]") and not self._skip(","):
                raise self._unexpected('"," or "]"')
        self._depth -= 1
        return values


def _is_block(value: Any) -> bool:
    return isinstance(value, list) and bool(value) and all(isinstance(v, dict) for v in value)
