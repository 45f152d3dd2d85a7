"""Makes a function of the product raise an exception that nobody expects."""

from contextlib import contextmanager
from math import inf
from pkgutil import resolve_name
from types import SimpleNamespace
from unittest.mock import patch

SECRET = "the planted bug's secret"


@contextmanager
def planted(target, times=inf):
    """Fail the next calls of a dotted name, of which there must be one. `raised` counts them."""
    original = resolve_name(target)
    bug = SimpleNamespace(raised=0)

    def call(*args, **options):
        if bug.raised < times:
            bug.raised += 1
            raise RuntimeError(SECRET)
        return original(*args, **options)

    with patch(target, call):
        yield bug
    assert bug.raised
