"""Lets a tap see the calls of a method, without changing what they do."""

from unittest.mock import patch


def watched(owner, name, *, before=None, after=None):
    """Return a patch that passes each call's positional arguments to `before` and `after`."""
    original = getattr(owner, name)

    def wrapper(*arguments, **options):
        if before:
            before(*arguments)
        result = original(*arguments, **options)
        if after:
            after(*arguments)
        return result

    return patch.object(owner, name, wrapper)
