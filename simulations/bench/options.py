"""Command-line helpers for the benchmarks."""

import math
lazy import argparse
lazy from collections.abc import Collection, Mapping, Sequence

from simulations.bench.comparison import FORMATS

__all__ = ["chosen", "parse_comparison"]


def chosen(
    parser: argparse.ArgumentParser, what: str, text: str, known: Collection[str]
) -> list[str]:
    """Split a comma-separated list. Exit with a usage error on an unknown name."""
    names = [name for name in text.split(",") if name]
    if unknown := [name for name in names if name not in known]:
        parser.error(f"-{what} {unknown[0]!r} is not one of {', '.join(known)}")
    return names


def parse_comparison(
    parser: argparse.ArgumentParser,
    arguments: Sequence[str] | None,
    lists: Mapping[str, Collection[str]],
    numbers: Mapping[str, tuple[float, str]],
    formats: Collection[str] = FORMATS,
) -> argparse.Namespace:
    """Add the options of a comparison and parse them. Exit with status 2 on bad usage.

    Args:
        parser: the command's parser.
        arguments: the command line; None is that of this process.
        lists: the known names of each option that takes several, such as ``systems``.
        numbers: the default and the help of each option that takes a number above 0, such as
            ``rounds``. The option has the type of its default.
        formats: the choices of ``-format``.
    """
    add = parser.add_argument
    for name, known in lists.items():
        text = f"any of {', '.join(known)} (default all)"
        add(f"-{name}", f"--{name}", default=",".join(known), metavar="A,B", help=text)
    for name, (default, about) in numbers.items():
        text = f"{about} (default {default:g})"
        add(f"-{name}", f"--{name}", type=type(default), default=default, help=text)
    add("-format", "--format", choices=formats, default="text")
    options = parser.parse_args(arguments)
    for name, known in lists.items():
        setattr(options, name, chosen(parser, name, getattr(options, name), known))
    for name in numbers:
        if not 0 < (value := getattr(options, name.replace("-", "_"))) < math.inf:
            parser.error(f"-{name} {value:g} is not above 0")
    return options
