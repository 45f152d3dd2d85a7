"""Splits HCL version 1 into tokens, for the parser in `agent.config.hcl`.

ACL rules arrive over HTTP, so time and memory must stay linear for any text. They are also stored
as text and parsed again after an upgrade, so reading a text differently changes a token's rights.
"""

import re
import sys
from dataclasses import dataclass
from enum import Enum, auto

__all__ = ["HclError", "Kind", "Lexer", "Token"]

_TOKEN = re.compile(
    r"""
    [ \t\n]? (?:
      (?P<ignored> [ \t\r\n\f\v]+ | (?:\#|//)[^\n]* )
    | (?P<comment> /\* )
    | (?P<plain> " [^"\\$\n]*+ " )
    | (?P<string> " )
    | (?P<heredoc> << )
    | (?P<number> -? (?: \d+\.\d* | \.\d+ | 0[xX][0-9a-fA-F]+ | \d+ ) )
    | (?P<word> [^\W\d][\w.-]* )
    | (?P<sign> [-+*/=,.:?<>(){}\[\]] )
    )
    """,
    re.VERBOSE,
)
"""A whole token, or the opening of a comment, string or heredoc.

Most tokens follow one space, and most strings are ``plain``: they have no escape or interpolation.
Both then need no step of their own, which matters for a token with a thousand rules.
"""
_OCTAL = re.compile(r"-?0\d+")
_EXPONENT = re.compile(r"[eE][-+]?\d{1,2}(?![\w.-])")
"""Two digits suffice for any setting, and cannot make a fraction underflow to 0."""
_UNIT = re.compile(r"(?:ms|[smhd])(?:\d+(?:ms|[smh]))*\d*\b(?![ \t]*[={])")
"""The rest of a duration after its first number."""
_HEREDOC_MARKER = re.compile(r"(?P<dedent>-?)(?P<marker>\S+)\r?\n")
_LINE = re.compile(r"^.*", re.MULTILINE)
_STRING_SYNTAX = re.compile(r'\\[\\"]|\$\{|["{}]')
"""The characters that decide where a string ends."""
_ESCAPE = re.compile(
    r"\$\{[^{}]*\}"  # an interpolation is kept verbatim, including quotes
    r"|\\(?:x([0-9a-fA-F]{2})|u([0-9a-fA-F]{4})|U([0-9a-fA-F]{8})|([0-7]{3})|(.))",
    re.DOTALL,
)
_CHARACTERS = {
    "a": "\a",
    "b": "\b",
    "f": "\f",
    "n": "\n",
    "r": "\r",
    "t": "\t",
    "v": "\v",
    '"': '"',
    "\\": "\\",
}


class HclError(ValueError):
    """A text is not HCL; the message names the line and does not quote it."""


class Kind(Enum):
    """The kind of a token. A heredoc is a `STRING`, and punctuation is a `SIGN`."""

    BOOL = auto()
    NUMBER = auto()
    STRING = auto()
    WORD = auto()
    SIGN = auto()
    END = auto()


@dataclass(slots=True)
class Token:
    """One token, with its decoded value."""

    kind: Kind
    value: str | bool | int | float


class Lexer:
    """Reads the tokens of one text in order."""

    def __init__(self, text: str, *, exponents: bool) -> None:
        self._text = text
        self._exponents = exponents
        self._start = 0  # of the latest token
        self._position = 0  # of the first unread character

    def read(self) -> Token:
        """Return the next token, skipping white space and comments.

        Raises:
            HclError: the token is malformed, or a comment is not closed.
        """
        while found := _TOKEN.match(self._text, self._position):
            group = found.lastgroup or ""
            self._start, self._position = found.span(group)
            text = found[group]
            match group:
                case "sign":
                    return Token(Kind.SIGN, text)
                case "plain":
                    return Token(Kind.STRING, text[1:-1])
                case "word":
                    is_bool = text in {"true", "false"}
                    return Token(Kind.BOOL, text == "true") if is_bool else Token(Kind.WORD, text)
                case "comment":
                    self._skip_comment()
                case "string":
                    return Token(Kind.STRING, self._string())
                case "heredoc":
                    return Token(Kind.STRING, self._heredoc())
                case "number":
                    return Token(Kind.NUMBER, self._number(text))
        self._start = self._position
        if self._position < len(self._text):
            raise self._illegal_character()
        return Token(Kind.END, "")

    def error(self, what: str) -> HclError:
        """Return an error that names the line in which the latest token begins."""
        line = self._text.count("\n", 0, self._start) + 1
        return HclError(f"{what} in line {line}")

    def _illegal_character(self) -> HclError:
        if self._text[self._start] in "'`\u2018\u2019\u201c\u201d\u201e":
            return self.error('a quotation mark other than "')
        column = self._start - self._text.rfind("\n", 0, self._start)
        return self.error(f"an illegal character at column {column}")

    def _skip_comment(self) -> None:
        end = self._text.find("*/", self._position)
        if end < 0:
            raise self.error("EOF before closing comment")
        self._position = end + len("*/")

    def _number(self, digits: str) -> int | float:
        if _OCTAL.fullmatch(digits):
            raise self.error("a number that begins with 0")
        # A unit or an exponent would be read as the next key, and could swallow the block after it.
        if _UNIT.match(self._text, self._position):
            raise self.error('a duration that needs quotes, like "10s",')
        if self._text.startswith(("e", "E"), self._position):
            return self._with_exponent(digits)
        if "." in digits:
            return float(digits)
        if "x" in digits.lower():
            return int(digits, 16)
        try:
            return int(digits)
        except ValueError:
            raise self.error("a number that is too long") from None

    def _with_exponent(self, digits: str) -> int:
        if not self._exponents:
            raise self.error("a number with an exponent")
        exponent = _EXPONENT.match(self._text, self._position)
        if not exponent:
            raise self.error("an exponent that is malformed or too large")
        number = float(digits + exponent[0])
        if not number.is_integer():
            raise self.error("an exponent that gives no whole number")
        self._position = exponent.end()
        return int(number)

    def _string(self) -> str:
        end = self._closing_quote()
        content = self._text[self._position : end]
        self._position = end + 1
        if "\n" in _ESCAPE.sub("", content):  # only an interpolation may span lines
            raise self.error("a string without its closing quote")
        return _ESCAPE.sub(self._unescape, content)

    def _closing_quote(self) -> int:
        """Find the first quote that is neither escaped nor inside ``${...}``."""
        open_braces = 0
        for found in _STRING_SYNTAX.finditer(self._text, self._position):
            match found[0]:
                case "${":
                    open_braces += 1
                case "{" if open_braces:
                    open_braces += 1
                case "}" if open_braces:
                    open_braces -= 1
                case '"' if not open_braces:
                    return found.start()
        if open_braces:
            raise self.error("EOF before closing '${}' expression")
        raise self.error("EOF before closing string quote")

    def _unescape(self, found: re.Match[str]) -> str:
        r"""Unlike Consul, read ``\xc3`` as a character, not a byte. Stored rules depend on that."""
        if found[0].startswith("$"):
            return found[0]
        short, middle, long, octal, letter = found.groups()
        if letter in _CHARACTERS:
            return _CHARACTERS[letter]
        if octal:
            return chr(int(octal, 8))
        hexadecimal = short or middle or long
        if hexadecimal and int(hexadecimal, 16) <= sys.maxunicode:
            return chr(int(hexadecimal, 16))
        raise self.error("an unknown escape")

    def _heredoc(self) -> str:
        """Read up to the line that has only the marker, which may be indented.

        ``<<-`` removes the marker's indentation from the lines, if all of them have it.
        """
        opening = _HEREDOC_MARKER.match(self._text, self._position)
        if not opening:
            raise self.error("a heredoc that needs a marker and a new line, like <<EOF,")
        marker = opening["marker"]
        lines: list[str] = []
        for found in _LINE.finditer(self._text, opening.end()):
            last = found[0].removesuffix("\r")
            if last.lstrip() == marker:
                self._position = found.end()
                break
            if opening["dedent"] and last.strip() == marker:
                self._start = found.start()
                raise self.error("white space after the closing marker of a heredoc")
            lines.append(found[0])
        else:
            raise self.error("EOF before closing heredoc")
        indent = last.removesuffix(marker)
        if opening["dedent"] and all(line.startswith(indent) for line in lines):
            lines = [line.removeprefix(indent) for line in lines]
        return "".join(f"{line}\n" for line in lines)
