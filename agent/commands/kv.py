"""``gossip kv``: read and write keys, with the flags and output of ``consul kv``.

Unlike Consul, it escapes control characters on a terminal, and has ``-raw`` and
``-modify-index=0``. It rejects invalid base64, ``-modify-index`` without ``-cas``, an empty prefix to
delete, and keys with ``//`` or a ``.`` or ``..`` segment. ``import`` reads UTF-8 or UTF-16.
"""

from contextlib import suppress
lazy from collections.abc import Callable
lazy from typing import Any

from agent.commands.kv_transfer import export_keys, import_keys
from agent.commands.support.arguments import read_data, read_text, subcommand
from agent.commands.support.base import Command, CommandError
from agent.commands.support.empty_values import ARGUMENT, NotEmpty
from agent.commands.support.kv_client import MAX_UINT64, KvClient, decode_base64, value_of
from agent.commands.support.reading import DATACENTER_FLAGS, read_query
from agent.commands.support.requests import heading
from agent.flags import Flag, UsageError
lazy from agent.commands.support.base import Context
lazy from agent.flags import ParsedFlags

__all__ = ["COMMAND"]

_OWN_FLAGS = {
    "get": ("base64", "detailed", "keys", "raw", "recurse", "separator"),
    "put": ("acquire", "base64", "cas", "flags", "modify-index", "release", "session"),
    "delete": ("cas", "modify-index", "recurse"),
    "export": (),
    "import": (),
}
_DETAILS = ("CreateIndex", "Flags", "Key", "LockIndex", "ModifyIndex", "Session")
_MAX_VALUE = 64 * 1024 * 1024  # bytes; the server has its own limit, which Consul can raise
_MISSING_KEY = "Error! Missing KEY argument"
_CAS_FAILED = "CAS failed; `gossip kv get -detailed` shows the current ModifyIndex"


def run(context: Context) -> int:
    """Run one subcommand."""
    action, args = subcommand(context, "kv", _OWN_FLAGS)
    if len(args) > (most := 2 if action == "put" else 1):
        raise UsageError([f"Error! Too many arguments (expected at most {most}, got {len(args)})"])
    with heading("Error querying the agent"):
        _ACTIONS[action](context, KvClient(context.client(), read_query(context)), *args)
    return 0


def _get(context: Context, kv: KvClient, key: str = "") -> None:
    flags, key = context.flags, key.removeprefix("/")
    if flags.on("raw") and (context.json or any(map(flags.on, ("keys", "recurse", "detailed")))):
        raise UsageError(["flag -raw: excludes -keys, -recurse, -detailed and -format json"])
    if flags.on("keys"):
        result = kv.get(key, keys="", separator=flags.text("separator", "/")).json() or []
        lines = (str(name).encode() for name in result)
    elif flags.on("recurse"):
        result = kv.get(key, recurse="").objects()
        lines = (_render(flags, entry) for entry in result)
    elif not key:
        raise UsageError([_MISSING_KEY])
    elif entries := kv.get(key).objects():
        result, lines = entries[0], (_render(flags, entry) for entry in entries)
    else:
        raise CommandError(f"Error! No key exists at: {key}")
    if context.json:
        context.print_json(result)
    elif result:
        separator = b"\n\n" if flags.on("detailed") and not flags.on("keys") else b"\n"
        context.print_bytes(separator.join(lines), end=b"" if flags.on("raw") else b"\n")


def _render(flags: ParsedFlags, entry: dict[str, Any]) -> bytes:
    value = str(entry.get("Value") or "").encode() if flags.on("base64") else value_of(entry)
    if flags.on("detailed"):
        head = "".join(f"{name:17}{entry.get(name, '-')}\n" for name in _DETAILS)
        return head.encode() + b"Value".ljust(17 if value else 0) + value
    return f"{entry.get('Key')}:".encode() + value if flags.on("recurse") else value


def _put(context: Context, kv: KvClient, key: str = "", data: str = "") -> None:
    flags = context.flags
    if not key:
        raise UsageError([_MISSING_KEY])
    if sum(map(flags.on, ("cas", "acquire", "release"))) > 1:
        raise UsageError(["Error! Use only one of -cas, -acquire and -release"])
    query = _cas(flags) | {"flags": _uint64(flags, "flags")}
    success, failure = "Data written to", f"Did not write to {key}: {_CAS_FAILED}"
    if verb := next(filter(flags.on, ("acquire", "release")), ""):
        if not flags.text("session"):
            raise UsageError(["Error! Missing -session (required with -acquire and -release)"])
        query[verb] = flags.text("session")
        success = f"Lock {verb}d on"
        failure = f"Did not {verb} lock; `gossip kv get -detailed` shows the session that holds it"
    try:
        value = (
            decode_base64(read_text(context, data, _MAX_VALUE))
            if flags.on("base64")
            else read_data(context, data, _MAX_VALUE)
        )
    except ValueError as error:
        raise UsageError([f"Error! Cannot base 64 decode data: {error}"]) from None
    with heading("Error! Failed writing data"):
        if not kv.put(key, value, **query):
            raise CommandError(f"Error! {failure}")
    context.print_result(f"Success! {success}: {key}", {"Written": key})


def _delete(context: Context, kv: KvClient, key: str = "") -> None:
    key, recurse, query = key.removeprefix("/"), context.flags.on("recurse"), _cas(context.flags)
    if recurse:
        if query:
            raise UsageError(["Cannot specify both -cas and -recurse!"])
        query["recurse"] = ""
    elif not key:
        raise UsageError([_MISSING_KEY])
    failure = f"Error! Did not delete {'prefix' if recurse else 'key'} {key}"
    with heading(failure):
        if not kv.delete(key, **query):
            raise CommandError(f"{failure}: {_CAS_FAILED}")
    what = "keys with prefix" if recurse else "key"
    context.print_result(f"Success! Deleted {what}: {key}", {"Deleted": key, "Recurse": recurse})


def _cas(flags: ParsedFlags) -> dict[str, object]:
    """Return the query for check-and-set; empty without ``-cas``."""
    has_index = "modify-index" in flags.values
    if flags.on("cas") and not has_index:
        raise UsageError(["Must specify -modify-index with -cas!"])
    if has_index and not flags.on("cas"):
        raise UsageError(["Cannot specify -modify-index without -cas!"])
    return {"cas": _uint64(flags, "modify-index")} if has_index else {}


def _uint64(flags: ParsedFlags, name: str) -> int:
    text = flags.text(name, "0")
    with suppress(ValueError):
        if 0 <= (number := int(text, 0)) <= MAX_UINT64:  # base 0 accepts 0x2a, as Go does
            return number
    raise UsageError([f'flag -{name}: "{text}" is not an integer from 0 to {MAX_UINT64}'])


_ACTIONS: dict[str, Callable[..., None]] = {
    "get": _get,
    "put": _put,
    "delete": _delete,
    "export": export_keys,
    "import": import_keys,
}

COMMAND = Command(
    "kv",
    "get|put|delete|export|import [options] [key] [data]",
    "Reads and writes the key/value store. export prints all keys under a prefix as JSON. "
    "import validates such JSON and then writes its keys.\n\n"
    "The data of put and import is the argument itself, @file for the contents of a file, or - "
    "for stdin. Write -- before data that starts with a dash.\n\n"
    "get prints the value and a newline. Control characters are escaped only on a terminal.",
    flags=(
        Flag("base64", "With get, print values as base64. With put, decode the data from base64."),
        Flag("detailed", "With get, also show indexes, flags and session."),
        Flag("keys", "With get, list the names under the prefix."),
        Flag("separator", "With get -keys, cut names after this text (default /).", value="text"),
        Flag("raw", "With get, add no newline to the value."),
        Flag(
            "recurse",
            "With get or delete, all keys under the prefix; with / or without a prefix, every key. "
            "delete refuses an empty prefix.",
        ),
        Flag("flags", "With put, an unsigned 64-bit number to store with the key.", value="number"),
        Flag("cas", "With put or delete, only if the key still has the -modify-index."),
        Flag(
            "modify-index", "The ModifyIndex for -cas; 0 if the key must not exist.", value="index"
        ),
        Flag("acquire", "With put, lock the key for the -session."),
        Flag("release", "With put, release the lock of the -session."),
        Flag("session", "The session for -acquire or -release.", value="id"),
        *DATACENTER_FLAGS,
    ),
    examples=(
        ("gossip kv put app/workers 5", "Write a key."),
        ("gossip kv get -recurse app/", "Show all keys under a prefix."),
        ("gossip kv export app/ >app.json", "Save them."),
        ("gossip kv import @app.json", "Restore them."),
        ("gossip kv delete -recurse app/", "Delete them."),
    ),
    run=run,
    not_empty=(
        NotEmpty(
            ARGUMENT,
            "It would have deleted every key. To do that, give / as the prefix",
            when=lambda flags: flags.args[:1] == ["delete"] and flags.on("recurse"),
        ),
    ),
    secret_args=True,
    words=tuple(_OWN_FLAGS),
)
