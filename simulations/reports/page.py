"""Render a report as a self-contained HTML page with embedded images.

The supported Markdown is headings, paragraphs, flat lists, tables, images on their own lines,
inline code, bold and emphasis.
"""

from __future__ import annotations

import re
from base64 import b64encode
from html import escape
from itertools import groupby
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

__all__ = ["IMAGE", "html"]

IMAGE = re.compile(r"^!\[(.*)\]\(([\w-]+\.png)\)$", re.MULTILINE)
"""An image on a line of its own: its text and its file."""
_HEADING = re.compile(r"(#{1,6}) (.*)")
_RULE = re.compile(r"\|?[\s:|-]+\|?")
_NUMBER = re.compile(r"[+-]?[\d.,]+( %)?|-")
_WITHIN = (
    (re.compile(r"\*\*(.+?)\*\*"), r"<strong>\1</strong>"),
    (re.compile(r"(?<!\w)\*(\S.*?)\*(?!\w)"), r"<em>\1</em>"),
)
_STYLE = """
body { font: 16px/1.5 system-ui, sans-serif; max-width: 60rem; margin: 2rem auto; padding: 0 1rem; color: #222;
  background: #fff }
h1, h2, h3, h4 { line-height: 1.25; margin: 2rem 0 .6rem }
img { max-width: 100%; margin: .5rem 0 }
table { border-collapse: collapse; font-size: .9rem; margin: 1rem 0; display: block; overflow-x: auto }
th, td { text-align: left; vertical-align: top; padding: .3rem .8rem .3rem 0; border-bottom: 1px solid #ddd }
td.number { text-align: right; font-variant-numeric: tabular-nums }
code { background: #f3f3f3; padding: .1rem .3rem; overflow-wrap: anywhere }
"""


def html(lines: Sequence[str], images: Mapping[str, bytes]) -> str:
    """Render Markdown lines. Images missing from `images`, PNG data by name, are omitted."""
    text = "\n".join(lines).split("\n")
    title = next((found[2] for line in text if (found := _HEADING.fullmatch(line))), "Report")
    return "\n".join(
        [
            "<!doctype html>",
            '<html lang="en"><head><meta charset="utf-8">',
            '<meta name="viewport" content="width=device-width">',
            f"<title>{escape(title)}</title><style>{_STYLE}</style></head><body>",
            *_blocks(text, images),
            "</body></html>\n",
        ]
    )


def _kind(line: str) -> str:
    """Classify a line. Adjacent lines of one kind form a block."""
    if not line.strip():
        return "nothing"
    if _HEADING.fullmatch(line):
        return "heading"
    if IMAGE.fullmatch(line):
        return "image"
    return "table" if line.startswith("|") else "list" if line.startswith("* ") else "text"


def _blocks(text: Sequence[str], images: Mapping[str, bytes]) -> Iterator[str]:
    for kind, group in groupby(text, _kind):
        lines = list(group)
        match kind:
            case "heading":
                for line in lines:
                    marks, _, words = line.partition(" ")
                    yield f"<h{len(marks)}>{_words(words)}</h{len(marks)}>"
            case "image":
                for line in lines:
                    ((words, file),) = IMAGE.findall(line)
                    if file in images:
                        data = b64encode(images[file]).decode()
                        yield f'<img alt="{escape(words)}" src="data:image/png;base64,{data}">'
            case "table":
                yield from _table(lines)
            case "list":
                yield f"<ul>{''.join(f'<li>{_words(line[2:])}</li>' for line in lines)}</ul>"
            case "text":
                yield f"<p>{_words(' '.join(lines))}</p>"


def _table(lines: Sequence[str]) -> Iterator[str]:
    head, *rows = (
        line.strip().strip("|").split("|") for line in lines if not _RULE.fullmatch(line)
    )
    yield f"<table><tr>{''.join(f'<th>{_words(cell.strip())}</th>' for cell in head)}</tr>"
    for row in rows:
        yield f"<tr>{''.join(_cell(cell.strip()) for cell in row)}</tr>"
    yield "</table>"


def _cell(text: str) -> str:
    return f"<td{' class=number' if _NUMBER.fullmatch(text) else ''}>{_words(text)}</td>"


def _words(text: str) -> str:
    """Render inline code, bold and emphasis."""
    parts = escape(text, quote=False).split("`")
    if len(parts) % 2 == 0:  # unmatched backtick
        parts[-2:] = ["`".join(parts[-2:])]
    for number, part in enumerate(parts):
        if number % 2:
            parts[number] = f"<code>{part}</code>"
        else:
            for pattern, made in _WITHIN:
                part = pattern.sub(made, part)  # noqa: PLW2901 - one after the other
            parts[number] = part
    return "".join(parts)
