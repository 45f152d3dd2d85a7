"""The tests. Folders follow the source; `tests.support` has the helpers."""

from pathlib import Path

ROOT = Path(__file__).parents[1]
