"""What each power cut dropped from each folder, as data and in words.

Only names and sizes are compared. So no text says that nothing was lost: a write within a file
can be undone without changing its size.
"""

from dataclasses import dataclass
from typing import Final
lazy from collections.abc import Sequence

from simulations.reports.text import printable
lazy from simulations.cluster.results.table import Table
lazy from simulations.local.folder_sizes import FileChange

__all__ = ["MOST_CHANGES", "CutFolder", "PowerCut", "dropped_text", "power_cut_table"]

MOST_CHANGES = 20
"""Files that the record names for each folder and cut. It only counts the others."""
IN_A_STEP = 3
"""Files that the table of steps names."""
NAME_LENGTH = 50
"""Characters of a file's name in a table."""
_HEAD: Final = ("second", "node", "folder of", "what the cut dropped")
_AGENT = "our agent"


@dataclass(frozen=True, slots=True)
class CutFolder:
    """One folder after a power cut."""

    program: str
    """Empty for the agent's data directory."""
    files: int
    """How many files were listed before the cut."""
    complete: bool
    """False if the folder had more files than could be listed."""
    changed: int
    """How many entries the cut has changed."""
    changes: "Sequence[FileChange]"
    """The first `MOST_CHANGES` of those."""

    @property
    def held_no_file(self) -> bool:
        """Whether the cut had nothing to test here."""
        return self.complete and not self.files


@dataclass(frozen=True, slots=True)
class PowerCut:
    """The power cut of one node."""

    at: float
    step: int
    node: str
    folders: Sequence[CutFolder]


def dropped_text(cuts: Sequence[PowerCut], step: int | None) -> str:
    """Sum up the cuts of one step. If its nodes have programs, this is only about their folders."""
    folders = [one for cut in cuts if cut.step == step for one in cut.folders]
    by_program: dict[str, list[CutFolder]] = {}
    for folder in folders:
        by_program.setdefault(folder.program, []).append(folder)
    if len(by_program) > 1:
        del by_program[""]
    return "; ".join(
        f"{program or _AGENT}: {_text(some, IN_A_STEP)}" for program, some in by_program.items()
    )


def power_cut_table(cuts: Sequence[PowerCut]) -> Table:
    """Return a row for each folder of each cut."""
    rows: list[Sequence[str]] = [
        (f"{cut.at:.1f}", cut.node, folder.program or _AGENT, _text([folder], MOST_CHANGES))
        for cut in sorted(cuts, key=lambda cut: (round(cut.at, 1), cut.node))
        for folder in cut.folders
    ]
    return _HEAD, rows


def _text(folders: Sequence[CutFolder], most: int) -> str:
    """Describe the folders of one program, naming at most `most` changes."""
    if all(folder.held_no_file and not folder.changed for folder in folders):
        return "the folder held no file"
    texts = [_change_text(change) for folder in folders for change in folder.changes]
    named = list(dict.fromkeys(texts))[:most]  # several nodes often lose the same
    text = ", ".join(named) or "no file is missing or shorter"
    changed = sum(folder.changed for folder in folders)
    if more := changed - sum(one in named for one in texts):
        several = f" and more: {changed:,} changes on {len(folders)} nodes"
        text += several if len(folders) > 1 else f" and {more:,} more"
    if not all(folder.complete for folder in folders):
        text += f" (only {sum(folder.files for folder in folders):,} files were compared)"
    return text


def _change_text(change: FileChange) -> str:
    name = printable(change.name)
    if len(name) > NAME_LENGTH:  # the end of a path tells most
        name = f"...{name[3 - NAME_LENGTH :]}"
    if change.before is None:
        return f"{name} is back"
    if change.after is None:
        return f"{name} gone"
    if not change.after:
        return f"{name} emptied"
    count = abs(change.before - change.after)
    direction = "shorter" if change.after < change.before else "longer"
    return f"{name} {count:,} byte{'s' * (count != 1)} {direction}"
