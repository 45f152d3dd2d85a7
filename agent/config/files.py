"""Configuration files: which of a directory are read, and what is in one, written as JSON or as HCL."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from gossip.texts import decode_text

if TYPE_CHECKING:
    from pathlib import Path

__all__ = ["FORMATS", "MAX_FILE", "DocumentError", "config_files", "read_document"]

FORMATS = ("json", "hcl")
MAX_FILE = 4 * 1024 * 1024
"""Bytes; a configuration is never near this."""
_LISTS = frozenset({"checks", "paths", "segments", "services", "upstreams", "watches"})
"""Keys whose list of one object is meant as a list; elsewhere it is the object, as Consul reads it."""


class DocumentError(ValueError):
    """A file cannot be read; the text says what it is and does not quote it."""


def config_files(directory: Path, form: str = "") -> tuple[list[Path], list[str]]:
    """The files of a directory that are read, in lexical order.

    Args:
        directory: whose files are meant, not those of its folders.
        form: of all files, whatever their names end in; empty reads ``*.json`` and ``*.hcl``.

    Returns:
        The files, and the names of those that are skipped.

    Raises:
        OSError: the directory cannot be read.
    """
    read, skipped = [], []
    for path in sorted(directory.iterdir()):
        if path.is_dir():
            continue
        known = bool(form) or path.suffix.removeprefix(".") in FORMATS
        if known and path.exists():
            read.append(path)
        else:
            skipped.append(path.name if path.exists() else f"{path.name} (a link to nothing)")
    return read, skipped


def read_document(data: bytes, form: str = "") -> tuple[dict[str, Any], list[str]]:
    """The settings or definitions in a file.

    Args:
        data: the content of the file.
        form: one of `FORMATS`; empty takes what begins with ``{`` for JSON and the rest for HCL.

    Returns:
        Its values, and the keys that appear twice. An empty file has none.

    Raises:
        DocumentError: it is neither.
    """
    if len(data) > MAX_FILE:
        raise DocumentError(f"larger than the limit of {MAX_FILE} bytes")
    name = "HCL" if form == "hcl" else "JSON"
    try:
        text = decode_text(data)
    except ValueError as error:
        raise DocumentError(f"not {name}: {error}") from None
    if not text.strip():
        return {}, []
    is_json = form == "json" or text.lstrip().startswith("{")
    try:
        document, duplicates = _parse_json(text) if is_json else _parse_hcl(text)
        return {key: _unwrapped(key, value) for key, value in document.items()}, duplicates
    except RecursionError:
        raise DocumentError(f"not {name}: nested too deeply") from None


def _parse_json(text: str) -> tuple[dict[str, Any], list[str]]:
    duplicates: list[str] = []

    def unique(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        seen: set[str] = set()
        for key, _ in pairs:
            if key in seen:
                duplicates.append(key)
            seen.add(key)
        return dict(pairs)

    try:
        document = json.loads(text, object_pairs_hook=unique)
    except json.JSONDecodeError as error:  # its message does not quote the document
        where = f"in line {error.lineno}, column {error.colno}"
        raise DocumentError(f"not JSON: {error.msg} {where}") from None
    except ValueError:  # a number with thousands of digits
        raise DocumentError("not JSON: a number is too long") from None
    if document is None:
        return {}, []
    if not isinstance(document, dict):
        raise DocumentError("not a JSON object")
    return document, duplicates


def _parse_hcl(text: str) -> tuple[dict[str, Any], list[str]]:
    from agent.config.hcl import HclError, parse_hcl  # noqa: PLC0415 - only where a file needs it

    try:
        return parse_hcl(text)
    except HclError as error:
        raise DocumentError(f"not HCL: {error}") from None


def _unwrapped(key: str, value: Any) -> Any:
    """The value with single objects in the place of lists of one, here and in all that it holds."""
    if isinstance(value, dict):
        return {name: _unwrapped(name, inner) for name, inner in value.items()}
    if not isinstance(value, list):
        return value
    values = [_unwrapped("", inner) for inner in value]
    alone = len(values) == 1 and isinstance(values[0], dict) and key.lower() not in _LISTS
    return values[0] if alone else values
