"""Find configuration files and parse them as JSON or HCL."""

import json
from contextlib import suppress
from typing import Any
lazy from pathlib import Path

from gossip.system.paths import is_folder, may_exist
from gossip.system.texts import decode_text
lazy from agent.config.hcl import HclError, parse_hcl

__all__ = ["FORMATS", "MAX_FILE", "DocumentError", "config_files", "read_document"]

FORMATS = ("json", "hcl")
MAX_FILE = 4 * 1024 * 1024
"""Size limit in bytes, far above any real configuration."""
_LISTS = frozenset(
    {"checks", "http_tokens", "notify", "paths", "segments", "services", "upstreams", "watches"}
)
"""Keys that keep a list of one object. Elsewhere it is unwrapped, as in Consul."""


class DocumentError(ValueError):
    """A file cannot be parsed. The message never quotes its content."""


def config_files(directory: Path, form: str = "") -> tuple[list[Path], list[str]]:
    """Return a directory's configuration files in lexical order, and the names of skipped files.

    Only ``*.json`` and ``*.hcl`` count unless `form` is given. Subdirectories are ignored. An
    unreadable directory raises `OSError`. A file that cannot be examined, such as a link into a closed
    folder, counts too, so that reading it fails.
    """
    read, skipped = [], []
    for path in sorted(directory.iterdir()):
        with suppress(OSError):
            if is_folder(path):
                continue
        if not may_exist(path):
            skipped.append(f"{path.name} (a link to nothing)")
        elif form or path.suffix.removeprefix(".") in FORMATS:
            read.append(path)
        else:
            skipped.append(path.name)
    return read, skipped


def read_document(data: bytes, form: str = "") -> tuple[dict[str, Any], list[str]]:
    """Parse a file of settings or definitions.

    Args:
        data: the content of the file.
        form: one of `FORMATS`. If empty, text that starts with ``{`` is JSON, other text is HCL.

    Returns:
        The values and the duplicate keys. An empty file is valid.

    Raises:
        DocumentError: the file is malformed or too large.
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
    try:
        return parse_hcl(text, exponents=True)
    except HclError as error:
        raise DocumentError(f"not HCL: {error}") from None


def _unwrapped(key: str, value: Any) -> Any:
    """Recursively replace each list of one object with that object, except under `_LISTS`."""
    if isinstance(value, dict):
        return {name: _unwrapped(name, inner) for name, inner in value.items()}
    if not isinstance(value, list):
        return value
    values = [_unwrapped("", inner) for inner in value]
    alone = len(values) == 1 and isinstance(values[0], dict) and key.lower() not in _LISTS
    return values[0] if alone else values
