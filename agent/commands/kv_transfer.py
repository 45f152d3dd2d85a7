"""``gossip kv export`` and ``import``, in Consul's JSON format: key, flags and base64 value."""

import json
import sys
from contextlib import suppress

from agent.commands.support.arguments import read_text
from agent.commands.support.base import CommandError
from agent.commands.support.kv_client import MAX_UINT64, decode_base64, key_problem
from agent.commands.support.requests import heading
from agent.encode import to_utf8
from agent.flags import UsageError
lazy from agent.commands.support.base import Context
lazy from agent.commands.support.kv_client import KvClient

__all__ = ["export_keys", "import_keys"]

_MAX_ERRORS = 10  # invalid entries that one error lists
_PROGRESS_STEP = 50  # keys between two updates of the progress line
_GO_ESCAPES = {ord(c): f"\\u{ord(c):04x}" for c in "<>&"}  # keeps exports identical to Consul's


def export_keys(context: Context, kv: KvClient, prefix: str = "") -> None:
    """Print every key under a prefix."""
    entries = [
        {"key": entry.get("Key"), "flags": entry.get("Flags"), "value": entry.get("Value") or ""}
        for entry in kv.get(prefix.removeprefix("/"), recurse="").objects()
    ]
    text = json.dumps(entries, indent="\t", ensure_ascii=False).translate(_GO_ESCAPES)
    context.print_bytes(to_utf8(text))


def import_keys(context: Context, kv: KvClient, source: str = "") -> None:
    """Validate a whole export, then write its keys one by one."""
    if not source:
        raise UsageError(["Error! Missing DATA argument: give @file, or - for stdin"])
    entries = _parse(read_text(context, source, limit=None))  # a store has no size limit
    # "Imported:" lines on a terminal already show the progress.
    progress = sys.stderr.isatty() and (context.json or not sys.stdout.isatty())
    try:
        for done, (key, flags, value) in enumerate(entries):
            status = f"{done} of {len(entries)} keys imported"
            if progress and done % _PROGRESS_STEP == 0:
                print(f"\r{status}", end="", file=sys.stderr, flush=True)
            with heading(f"Error! Failed writing data for key {key} ({status}; safe to repeat)"):
                kv.put(key, value, flags=flags)
            if not context.json:
                context.print(f"Imported: {key}")
    except BrokenPipeError:  # `main` would report success for half an import
        sys.exit(f"Error! Output closed after {status}; repeat with the output in a file")
    finally:
        if progress:
            print("\r\x1b[K", end="", file=sys.stderr, flush=True)
    if context.json:
        context.print_json({"Imported": [key for key, _, _ in entries]})


def _parse(text: str) -> list[tuple[str, int, bytes]]:
    hint = "give the output of `gossip kv export` as @file, or as - on stdin"
    try:
        items = json.loads(text)
    except (ValueError, RecursionError) as error:
        raise CommandError(f"Cannot unmarshal data: {error}; {hint}") from None
    if not isinstance(items, list):
        raise CommandError(f"Cannot unmarshal data: not a JSON list; {hint}")
    entries, errors = [], []
    for number, item in enumerate(items, 1):
        try:
            entries.append(_entry(item))
        except ValueError as error:
            errors.append(f"entry {number}: {error}")
    if errors:
        summary = f"Error! Nothing was imported; correct {len(errors)} of {len(items)} entries:"
        raise CommandError("\n".join([summary, *errors[:_MAX_ERRORS]]))
    return entries


def _entry(item: object) -> tuple[str, int, bytes]:
    """Return key, flags and value. As in Go, names match in any case and null means absent."""
    pairs = item.items() if isinstance(item, dict) else ()
    fields = {name.lower(): value for name, value in pairs if value is not None}
    key, flags, value = fields.get("key"), fields.get("flags", 0), fields.get("value", "")
    if not key or not isinstance(key, str):
        raise ValueError('must be an object with a non-empty "key" string')
    if problem := key_problem(key):
        raise ValueError(f"{problem}: {key}")
    if type(flags) is not int or not 0 <= flags <= MAX_UINT64:
        raise ValueError(f'"flags" of {key} must be an integer from 0 to {MAX_UINT64}')
    if isinstance(value, str):
        with suppress(ValueError):
            return key, flags, decode_base64(value)
    raise ValueError(f'"value" of {key} must be a base64 string')
