"""Tables as aligned text and as Markdown."""

lazy from collections.abc import Iterable, Sequence

__all__ = ["markdown_table", "text_table"]


def text_table(
    head: Sequence[str], rows: Iterable[Sequence[str]], *, numbers: bool = False
) -> list[str]:
    """Return the lines of a table whose columns are two spaces apart.

    With `numbers`, all columns but the first are aligned right. A row that is shorter than `head`
    is a heading, and widens no column.
    """
    return ["  ".join(row).rstrip() for row in _padded([head, *rows], numbers=numbers)]


def markdown_table(
    head: Sequence[str], rows: Iterable[Sequence[str]], *, numbers: bool = False
) -> list[str]:
    """Return the lines of a Markdown table.

    With `numbers`, all columns but the first are aligned right, also when read as plain text.
    """
    cells = [[cell.replace("|", r"\|") for cell in row] for row in [head, *rows]]
    rule = ["---"] * len(head)
    if numbers:
        cells = _padded(cells, numbers=True)
        rule = ["-" * len(cell) for cell in cells[0]]
        rule[1:] = [f"{dashes[1:] or '-'}:" for dashes in rule[1:]]
    return [f"| {' | '.join(row)} |" for row in [cells[0], rule, *cells[1:]]]


def _padded(rows: Sequence[Sequence[str]], *, numbers: bool) -> list[list[str]]:
    full = [row for row in rows if len(row) == len(rows[0])]
    widths = [max(map(len, column)) for column in zip(*full, strict=True)]
    return [
        [
            cell.rjust(widths[at]) if numbers and at else cell.ljust(widths[at])
            for at, cell in enumerate(row)
        ]
        for row in rows
    ]
