"""Compares the worked history in a module's docstring with what the core does.

A history is the docstring's first table whose header begins with "A ". It is indented, and two or
more spaces separate its columns. The first column says what happens, and the others what follows.
A last column with the header "why" is prose, and is not compared.
"""

import re
from contextlib import contextmanager
from itertools import takewhile


def table_of(module):
    """Return the rows of a module's history without the column "why". Empty if it has none."""
    lines = iter(module.__doc__.splitlines())
    header = next((line for line in lines if re.match(r" {4}A \S.*\S  +\S", line)), None)
    if header is None:
        return []
    titles = _cells(header)
    width = len(titles) - (titles[-1] == "why")
    return [_cells(line)[:width] for line in takewhile(str.strip, lines)]


def _cells(line):
    return re.split(r"  +", line.strip())


@contextmanager
def history(module):
    """Provide `row(step, *results)`, to call after each step. The rows must equal the docstring's."""
    played = []
    yield lambda step, *results: played.append([step, *map(str, results)])
    assert played
    assert played == table_of(module)
