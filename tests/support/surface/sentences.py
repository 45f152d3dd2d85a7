"""The agent's sentences that released commands match.

The product has no table of these, so their lines in the list are written by hand:

    sentence agent/store/rules/keys.py "invalid session..." = 1

This says that exactly one text in that file begins with these words. ``...`` stands for words that
may change. The number is exact, so that a second text cannot stand in for a reworded one.
"""

import ast
import re

from tests import ROOT
from tests.support.surface.listing import LIST, read

LINE = re.compile(r'sentence (?P<file>\S+) "(?P<pattern>.+)" = \d+')


def sentences():
    for line in read(LIST):
        if line.startswith("sentence "):
            parts = LINE.fullmatch(line)
            assert parts, f'{line} is not of the form: sentence FILE "WORDS" = NUMBER'
            path = ROOT / parts["file"]
            if path.is_file() and (number := count(parts["pattern"], path.read_text("utf-8"))):
                yield f'{parts["file"]} "{parts["pattern"]}" = {number}'


def count(pattern, source):
    """Return how many texts of a module fit the pattern."""
    expression = re.compile(".+".join(map(re.escape, pattern.split("..."))), re.DOTALL)
    return sum(1 for text in texts(ast.parse(source)) if expression.fullmatch(text))


def texts(node):
    """Yield the literals that can reach a command, with ``{}`` for each value of an f-string."""
    match node:
        case ast.Expr(ast.Constant()) | ast.Call(ast.Attribute(ast.Name("log"))):
            pass  # a docstring, or a line of the log
        case ast.Constant(str(text)):
            yield text
        case ast.Constant(bytes(data)):
            yield data.decode(errors="replace")
        case ast.JoinedStr(parts):
            yield "".join(part.value if isinstance(part, ast.Constant) else "{}" for part in parts)
        case _:
            for child in ast.iter_child_nodes(node):
                yield from texts(child)
