"""Parses filter expressions into a tree, in linear time.

expression  = terms joined by "or", which binds less than "and", which binds less than "not"
term        = "(" expression ")" | "not" term
            | selector ("==" | "!=" | ["not"] "contains" | ["not"] "matches") value
            | selector "is" ["not"] "empty"
            | value ["not"] "in" selector
selector    = Name.Name, Name["any key"], or "/Name/any key" in quotes
value       = "text", `text`, a number or a word
"""

import re
from dataclasses import dataclass
from enum import Enum

from gossip.errors import GossipError

__all__ = ["All", "Any", "Expression", "FilterError", "Match", "Not", "Operator", "parse"]

MAX_LENGTH = 4096
"""Maximum length of an expression in characters."""
MAX_TERMS = 256
"""Maximum number of comparisons. Each may be evaluated for every item of a list."""
MAX_DEPTH = 32
"""Maximum nesting of parentheses."""


class FilterError(GossipError, ValueError):
    """A filter expression is invalid."""


class Operator(Enum):
    """A comparison; the value is its name in errors."""

    EQUAL = "Equal"
    IN = "In"
    MATCHES = "Matches"
    IS_EMPTY = "Is Empty"


@dataclass(frozen=True, slots=True)
class Match:
    """Compares the field at `selector` with `value`, which is empty for `Operator.IS_EMPTY`."""

    selector: tuple[str, ...]
    operator: Operator
    value: str
    negated: bool


@dataclass(frozen=True, slots=True)
class Not:
    """Matches if `term` does not."""

    term: Expression


@dataclass(frozen=True, slots=True)
class All:
    """Matches if all `terms` do."""

    terms: tuple[Expression, ...]


@dataclass(frozen=True, slots=True)
class Any:
    """Matches if at least one of `terms` does."""

    terms: tuple[Expression, ...]


type Expression = Match | Not | All | Any

_TOKEN = re.compile(
    r"""\s*(?:
      (?P<string>"(?:[^"\\\n]|\\.)*"|`[^`]*`)
    | (?P<word>[A-Za-z][A-Za-z0-9_/]*(?:\.[A-Za-z][A-Za-z0-9_/]*|\[\s*(?:"(?:[^"\\\n]|\\.)*"|`[^`]*`)\s*\])*)
    | (?P<number>-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?=[\s)]|$))
    | (?P<sign>==|!=|[()])
    | (?P<end>$)
    )""",
    re.VERBOSE,
)
_PART = re.compile(r'\.?([A-Za-z][A-Za-z0-9_/]*)|\[\s*("(?:[^"\\\n]|\\.)*"|`[^`]*`)\s*\]')
_ESCAPE = re.compile(
    rb'\\(?:x([0-9a-fA-F]{2})|([0-7]{3})|u([0-9a-fA-F]{4})|U([0-9a-fA-F]{8})|([abfnrtv\\"])|)'
)
_ESCAPED = dict(zip(b'abfnrtv\\"', b'\a\b\f\n\r\t\v\\"', strict=True))

_OPERATORS = "an operator: ==, !=, in, contains, matches, is empty, or one of them with not"


def parse(text: str) -> Expression:
    """Parse an expression.

    Raises:
        FilterError: with the line, column and offset of the error.
    """
    if len(text) > MAX_LENGTH:
        raise FilterError(f"{len(text)} characters exceed the limit of {MAX_LENGTH}")
    return _Parser(text).parse()


@dataclass(frozen=True, slots=True)
class _Token:
    kind: str
    text: str
    offset: int


class _Parser:
    """A recursive descent parser with one token of lookahead."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._end = 0
        self._depth = 0
        self._terms = 0
        self._next = self._read()

    def parse(self) -> Expression:
        expression = self._any()
        if self._next.kind != "end":
            raise self._expected("and, or, or the end")
        return expression

    def _read(self) -> _Token:
        match = _TOKEN.match(self._text, self._end)
        if match is None:
            offset = len(self._text) - len(self._text[self._end :].lstrip())
            if self._text[offset] in '"`':
                raise self._error(offset, "Unterminated string literal")
            if self._text[offset] in "-0123456789":
                raise self._error(offset, "Invalid number literal")
            raise self._error(offset, f"unexpected {self._text[offset]!r}")
        self._end = match.end()
        kind = match.lastgroup or ""
        return _Token(kind, match[kind], match.start(kind))

    def _take(self) -> _Token:
        token = self._next
        self._next = self._read()
        return token

    def _skip(self, word: str) -> bool:
        """Consume the next token if it is `word`."""
        if self._next.text != word or self._next.kind == "string":
            return False
        self._take()
        return True

    def _any(self) -> Expression:
        terms = [self._all()]
        while self._skip("or"):
            terms.append(self._all())
        return terms[0] if len(terms) == 1 else Any(tuple(terms))

    def _all(self) -> Expression:
        terms = [self._term()]
        while self._skip("and"):
            terms.append(self._term())
        return terms[0] if len(terms) == 1 else All(tuple(terms))

    def _term(self) -> Expression:
        negated = False
        while self._skip("not"):
            negated = not negated
        term = self._group() if self._next.text == "(" else self._match()
        return Not(term) if negated else term

    def _group(self) -> Expression:
        opened = self._take()
        self._depth += 1
        if self._depth > MAX_DEPTH:
            raise self._error(opened.offset, f"more than {MAX_DEPTH} parentheses are nested")
        expression = self._any()
        if not self._skip(")"):
            raise self._error(opened.offset, "Unmatched parentheses")
        self._depth -= 1
        return expression

    def _match(self) -> Match:
        self._terms += 1
        if self._terms > MAX_TERMS:
            raise self._error(self._next.offset, f"more than {MAX_TERMS} comparisons")
        left = self._take()
        if left.kind not in {"word", "string", "number"}:
            raise self._expected("a selector or a value", left)
        if self._skip("=="):
            return self._compare(left, Operator.EQUAL, negated=False)
        if self._skip("!="):
            return self._compare(left, Operator.EQUAL, negated=True)
        if self._skip("is"):
            negated = self._skip("not")
            if not self._skip("empty"):
                raise self._expected("empty")
            return Match(self._selector(left), Operator.IS_EMPTY, "", negated)
        negated = self._skip("not")
        if self._skip("in"):
            return Match(self._selector(self._take()), Operator.IN, _value(left), negated)
        if self._skip("contains"):
            return self._compare(left, Operator.IN, negated=negated)
        if self._skip("matches"):
            return self._compare(left, Operator.MATCHES, negated=negated)
        raise self._expected(_OPERATORS)

    def _compare(self, left: _Token, operator: Operator, *, negated: bool) -> Match:
        right = self._take()
        if right.kind not in {"word", "string", "number"}:
            raise self._expected("a value", right)
        return Match(self._selector(left), operator, _value(right), negated)

    def _selector(self, token: _Token) -> tuple[str, ...]:
        if token.kind == "word":
            return _parts(token.text)
        if token.kind == "string" and (text := _unquoted(token.text)).startswith("/"):
            return tuple(text[1:].split("/"))
        raise self._expected("the name of a field", token)

    def _expected(self, what: str, token: _Token | None = None) -> FilterError:
        token = token or self._next
        found = repr(token.text) if token.text else "the end"
        return self._error(token.offset, f"expected {what}, found {found}")

    def _error(self, offset: int, reason: str) -> FilterError:
        before = self._text[:offset]
        line, column = before.count("\n") + 1, offset - before.rfind("\n")
        return FilterError(f"{line}:{column} ({offset}): {reason}")


def _parts(word: str) -> tuple[str, ...]:
    return tuple(name or _unquoted(key) for name, key in _PART.findall(word))


def _value(token: _Token) -> str:
    if token.kind == "string":
        return _unquoted(token.text)
    return ".".join(_parts(token.text)) if token.kind == "word" else token.text


def _unquoted(literal: str) -> str:
    """Decode a Go string literal."""
    inner = literal[1:-1]
    if literal[0] == "`" or "\\" not in inner:
        return inner
    data = _ESCAPE.sub(_unescaped, inner.encode("utf-8", "surrogateescape"))
    return data.decode("utf-8", "surrogateescape")


def _unescaped(match: re.Match[bytes]) -> bytes:
    byte, octal, short, long, char = match.groups()
    if char:
        return bytes([_ESCAPED[char[0]]])
    if code := short or long:
        try:
            return chr(int(code, 16)).encode()
        except ValueError, OverflowError:
            raise FilterError(f"no character has the number {code.decode()}") from None
    if not (byte or octal):
        raise FilterError("a backslash in a string has no meaning: write two, or use `...`")
    return bytes([int(byte, 16) if byte else int(octal, 8) & 0xFF])
