"""The type of the tables that summaries and reports show."""

from collections.abc import Sequence

__all__ = ["Table"]

type Table = tuple[Sequence[str], list[Sequence[str]]]
"""A head and rows of printable text."""
