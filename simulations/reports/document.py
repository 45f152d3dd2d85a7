"""Documents: a ``report.md`` with its plots beside it, the same as one HTML file, and as JSON."""

from __future__ import annotations

import json
from dataclasses import dataclass
from math import isfinite
from typing import TYPE_CHECKING, Any

from simulations.reports import plots
from simulations.reports.page import IMAGE, html

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from pathlib import Path

    from simulations.reports.scenario import Plot

__all__ = ["Document", "join", "plain"]


@dataclass(frozen=True)
class Document:
    """What an experiment has to say.

    Attributes:
        lines: Markdown, with images where plots can be drawn.
        plots: the files of these images, by name.
        data: the same for scripts, as values that `plain` makes JSON of.
    """

    lines: Sequence[str]
    plots: Sequence[tuple[str, Plot]]
    data: Mapping[str, Any]

    def save(self, folder: Path) -> Path:
        """Write ``report.md``, ``report.json``, ``report.html`` and, where matplotlib is installed, the plots.

        They take the place of an earlier report, whose plots go: beside this one they would mislead. Each
        file is replaced as a whole, so that whoever reads or stops meanwhile has the earlier one.

        Returns:
            The path of ``report.md``.

        Raises:
            OSError: the folder or a file cannot be written.
        """
        folder.mkdir(parents=True, exist_ok=True)
        path = folder / "report.md"
        before = IMAGE.findall(path.read_text(errors="replace")) if path.exists() else []
        images = {}
        if plots.available():
            for file, plot in self.plots:
                plots.draw(plot, folder / file)
                images[file] = (folder / file).read_bytes()
        text = json.dumps(plain(self.data), indent=2, allow_nan=False)
        _replace(folder / "report.json", text + "\n")
        _replace(folder / "report.html", html(self.lines, images))
        _replace(path, "\n".join(self.lines) + "\n")
        for _, file in before:
            if file not in images:
                (folder / file).unlink(missing_ok=True)
        return path

    def without(self, parts: Sequence[str]) -> Document:
        """The same with a note, below its title, that these parts are still to come."""
        if not parts:
            return self
        title, *others = self.lines
        note = f"**Not complete: still to come: {', '.join(parts)}.**"
        return Document(
            [title, "", note, *others], self.plots, {**self.data, "still to come": list(parts)}
        )


def _replace(path: Path, text: str) -> None:
    new = path.with_name(f".{path.name}.new")
    new.write_text(text, encoding="utf-8")
    new.replace(path)


def join(title: str, opening: str, documents: Mapping[str, Document]) -> Document:
    """One document of several, whose headings go down by a level; its data has theirs by name."""
    lines = [f"# {title}", "", opening]
    for document in documents.values():
        lines += ["", *("#" + line if line.startswith("#") else line for line in document.lines)]
    return Document(
        lines,
        [plot for document in documents.values() for plot in document.plots],
        {name: document.data for name, document in documents.items()},
    )


def plain(value: Any) -> Any:
    """The same without numbers that JSON does not have: infinity and NaN become null."""
    if isinstance(value, float) and not isfinite(value):
        return None
    if isinstance(value, dict):
        return {key: plain(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [plain(item) for item in value]
    return value
