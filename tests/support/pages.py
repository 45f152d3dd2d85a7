"""The project's documentation, and the programs and commands that it shows."""

import re
import shlex

from tests import ROOT

__all__ = ["ALL", "ROOT", "blocks", "commands", "page", "section"]

ALL = [
    ROOT / "README.md",
    ROOT / "CONTRIBUTING.md",
    ROOT / "tests" / "RIGS.md",
    ROOT / "tests" / "RULES.md",
    *sorted((ROOT / "docs").rglob("*.md")),
]


def page(name: str) -> str:
    """The text of a page: README, CONTRIBUTING, or one of docs/, such as guide/events."""
    path = ROOT / f"{name}.md" if name.isupper() else ROOT / "docs" / f"{name}.md"
    return path.read_text(encoding="utf-8")


def section(name: str, heading: str) -> str:
    """The text below a heading of the second level."""
    _, found, text = page(name).partition(f"\n## {heading}\n")
    assert found, f"{name} has no section {heading}"
    return text.partition("\n## ")[0]


def blocks(language: str, text: str) -> list[str]:
    """The blocks of code in one language."""
    return re.findall(rf"```{language}\n(.*?)```", text, re.DOTALL)


def commands(start: str, text: str) -> list[list[str]]:
    """The command lines that begin with a word, as their arguments."""
    lines = [
        line for block in blocks("sh", text) for line in block.replace("\\\n", "").splitlines()
    ]
    return [shlex.split(line, comments=True) for line in lines if line.startswith(start)]
