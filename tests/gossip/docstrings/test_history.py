"""The helper notices every difference between a docstring and what was played."""

from types import SimpleNamespace

import pytest

from tests.gossip.docstrings.history import history

MODULE = SimpleNamespace(
    __doc__="""A rule.

    A hears      A lists B as   why
    B's join     alive
    B's leave    left           it said so

    More prose.
    """
)


def play(rows):
    with history(MODULE) as row:
        for cells in rows:
            row(*cells)


def test_the_rows_of_the_docstring_pass():
    play([("B's join", "alive"), ("B's leave", "left")])


@pytest.mark.parametrize(
    "rows",
    [
        [],
        [("B's join", "alive")],
        [("B's join", "alive"), ("B's leave", "failed")],
        [("B's join", "alive"), ("B's crash", "left")],
        [("B's join", "alive"), ("B's leave",)],
    ],
    ids=["nothing", "too few rows", "another result", "another step", "no result"],
)
def test_any_other_rows_fail(rows):
    with pytest.raises(AssertionError):
        play(rows)
