"""Command-line helpers for the benchmarks."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import argparse
    from collections.abc import Mapping

__all__ = ["chosen"]


def chosen(
    parser: argparse.ArgumentParser, what: str, text: str, known: Mapping[str, object]
) -> list[str]:
    """Split a comma-separated list. Exit with a usage error on an unknown name."""
    names = [name for name in text.split(",") if name]
    if unknown := [name for name in names if name not in known]:
        parser.error(f"-{what} {unknown[0]!r} is not one of {', '.join(known)}")
    return names
