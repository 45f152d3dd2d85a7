r"""Untrusted regular expressions, compiled with RE2 so that matching takes linear time.

Compiling is not linear: ``\pL{50}`` takes 35 ms. The patterns of one request therefore share a
`Budget`. Their cost is estimated from the text, so a refusal is quick and the same on every member.
"""

import re
from typing import Protocol

lazy import re2

from gossip.errors import GossipError

__all__ = ["Budget", "Pattern", "PatternError", "compile_pattern", "cost_of", "searches"]

MAX_PATTERN = 512
"""Maximum size of an expression in bytes. The cost of matching grows with the size."""
MAX_COST = 150_000
"""Cost of all patterns of a request. A unit is about one RE2 instruction, or 0.7 µs to compile."""
_MEMORY = 1 << 20  # bytes that RE2 may spend on one expression
_PER_PATTERN = 50
_UNICODE_CLASS = 1200  # the instructions of \pL
_UNICODE_TABLE = 250  # the cost of reading its table
_MAX_REPEAT = 1000  # RE2 rejects a higher count
_TOKEN = re.compile(
    r"""(?P<plain> [^\\()\[{.]+ )
    | (?P<flags> \(\?[a-zA-Z-]*\) | \\Q\\E )
    | \{ (?P<least>[0-9]+) (?:,(?P<most>[0-9]*))? \}
    | \\Q.*?(?:\\E|\Z) | \\[pPx]\{[^}]*\} | \\[pP]?.
    | \[\^?+\]?+ (?: \[:\^?[a-z]+:\] | \\. | [^\]\\] )*+ \]
    | .""",
    re.VERBOSE | re.DOTALL,
)


class PatternError(GossipError, ValueError):
    """An expression is invalid. RE2's messages match Go's."""


class Pattern(Protocol):
    """A compiled expression."""

    def search(self, text: bytes) -> object | None:
        """The first match anywhere in the text, or None."""


class Budget:
    """The cost of the patterns that one request has compiled so far."""

    def __init__(self) -> None:
        self.spent = 0

    def spend(self, pattern: str, *, longest: int = MAX_PATTERN) -> None:
        """Add the cost of a pattern. Raise `PatternError` if it is too long or too costly."""
        size = len(pattern.encode("utf-8", "surrogateescape"))
        if size > longest:
            raise PatternError(f"{size} bytes exceed the limit of {longest} bytes")
        self.spent += cost_of(pattern)
        if self.spent > MAX_COST:
            raise PatternError(
                f"the patterns are too large: together they cost {self.spent}, and the limit is"
                f" {MAX_COST}. Use fewer Unicode classes or smaller repeat counts"
            )


def cost_of(pattern: str) -> int:
    """Estimate the work of compiling an expression, which need not be valid."""
    # The atoms and instructions of each open group, and of the item that a count would repeat.
    groups, last = [[0, 0]], [0, 0]
    for token in _TOKEN.finditer(pattern):
        text = token[0]
        if token["flags"]:
            continue
        if token["plain"]:  # each character is an atom, and a count repeats only the last
            added, last = [len(text), len(text)], [1, 1]
        elif text == "(":
            groups.append([0, 0])
            added = last = [0, 0]
        elif text == ")" and len(groups) > 1:
            added = last = [part + 1 for part in groups.pop()]
        elif token["least"]:
            times = int((token["most"] or token["least"])[:9])
            times = times if 1 <= times <= _MAX_REPEAT else 1
            added, last = [part * (times - 1) for part in last], [part * times for part in last]
        else:
            is_unicode = "\\p" in text.lower()
            added = last = [1, _UNICODE_CLASS if is_unicode else 8 if text == "." else len(text)]
        groups[-1] = [have + more for have, more in zip(groups[-1], added, strict=True)]
    atoms, instructions = groups[0]
    tables = _UNICODE_TABLE * pattern.lower().count("\\p")
    # A chain of optional atoms, such as a{0,1000}, takes quadratic time.
    return _PER_PATTERN + tables + instructions + atoms * atoms // 300


def compile_pattern(
    pattern: str, budget: Budget | None = None, *, longest: int = MAX_PATTERN
) -> Pattern:
    """Compile an expression. Raise `PatternError` if it is invalid, too long or over budget."""
    (budget or Budget()).spend(pattern, longest=longest)
    data = pattern.encode("utf-8", "surrogateescape")
    options = re2.Options()
    options.max_mem = _MEMORY
    options.log_errors = False  # RE2 would write to stderr
    try:
        compiled: Pattern = re2.compile(data, options=options)
        re2.purge()  # RE2 would cache 128 expressions and their memory
    except re2.error as error:
        reason = error.args[0] if error.args else b"unusable"
        text = reason.decode("utf-8", "replace") if isinstance(reason, bytes) else str(reason)
        raise PatternError(f"error parsing regexp: {text}") from None
    return compiled


def searches(pattern: Pattern, text: str) -> bool:
    """Whether the expression matches anywhere in the text."""
    return pattern.search(text.encode("utf-8", "surrogateescape")) is not None
