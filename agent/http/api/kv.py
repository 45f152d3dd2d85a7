"""``/v1/kv``: keys, and the locks on them."""

import re
from binascii import b2a_base64
from typing import Any
from urllib.parse import quote, urlencode
lazy from collections.abc import Sequence

from agent.acl.needs import may_read
from agent.acl.rights import Need, Rights
from agent.config.blocks import MAX_BODY
from agent.config.rule_language import Policy
from agent.encode import to_utf8
from agent.forward.messages import RAW_HEADERS
from agent.http.access import in_path, writes
from agent.http.answers import json_text
from agent.http.endpoint import Access, Call, Forwards, Methods, Reply, Route, Rows
from agent.http.error_responses import HttpError, TooLargeError
from agent.http.query import blocking, check_scope
from agent.http.reading import index_headers, store_of
from agent.http.routing import Target
from agent.model.entries import KeyEntry, key_problem
from agent.store.watch import Topic
from agent.store.writes import ConflictError, KeyOperation

__all__ = ["key_json", "read_limited", "routes"]

PATH = "/v1/kv/"
MAX_MEMO = 4096
"""Largest value, in bytes, whose JSON is cached. Larger ones would take too much memory."""

_UNSIGNED = re.compile(r"0*[0-9]{1,20}")
_PUT_VERBS = {"cas": "cas", "acquire": "lock", "release": "unlock"}
_DELETE_VERBS = {"cas": "delete-cas", "recurse": "delete-tree"}


def routes() -> tuple[Route, ...]:
    """Return one route for each method."""
    common: dict[str, Any] = {"forwards": Forwards.LEADER, "check": _check, "bare_errors": True}
    return (
        Route(
            PATH,
            Methods.GET,
            read,
            Access(_to_read, may_read, text="key:read"),
            blocks=True,
            **common,
        ),
        Route(
            PATH, Methods.UPDATE, put, writes("key", in_path), body=_value, batches=True, **common
        ),
        Route(
            PATH,
            Methods.DELETE,
            delete,
            Access(_to_delete, text="key:write"),
            batches=True,
            **common,
        ),
    )


async def _to_read(call: Call, _rights: Rights) -> list[Need]:
    if not _is_prefix(call):
        return [Need("key", Policy.READ, call.rest)]
    needs_list = call.agent.config.acl_enable_key_list_policy
    return [Need("key", Policy.LIST, call.rest)] if needs_list else []


async def _to_delete(call: Call, _rights: Rights) -> list[Need]:
    return [Need("key", Policy.WRITE, call.rest, tree=_is_prefix(call))]


async def read(call: Call) -> Reply:
    """Return a KV entry, its bytes (``?raw``), a subtree (``?recurse``) or names (``?keys``)."""
    if _is_prefix(call):
        return await _read_prefix(call)
    headers = await index_headers(call, Topic("key", call.rest))
    entry = store_of(call).keys.get(call.rest)
    if entry is None:
        return Reply(headers=headers, status=404)
    if call.has("raw"):
        return Reply(entry.value, headers | RAW_HEADERS)
    if len(entry.value) <= MAX_MEMO and not call.pretty:  # cheaper than the renderer's cache
        headers["Content-Type"] = "application/json"
        return Reply(to_utf8(f"[{key_json(entry)}]"), headers)
    return Reply(lambda: Rows([entry], key_json), headers, version=(entry.key, entry.modify_index))


async def _read_prefix(call: Call) -> Reply:
    prefix = call.rest
    headers = await index_headers(call, Topic("prefix", prefix))
    keys = store_of(call).keys
    if not keys.has_any(prefix, call.shows) and (prefix or not call.has("keys")):
        return Reply(headers=headers, status=404)
    # Consul's first API misspelled the parameter, and still accepts that.
    separator = call.parameters.get("separator", call.get("seperator"))

    def names(entries: Sequence[KeyEntry]) -> list[str]:
        found = [entry.key for entry in call.visible(entries)]
        if not separator:
            return found
        parts = (name[len(prefix) :].partition(separator) for name in found)
        return list(dict.fromkeys(prefix + head + mark for head, mark, _ in parts))

    def rows() -> Rows:
        entries = keys.tree(prefix)
        if call.has("keys"):
            return Rows(entries, json_text, names)
        return Rows(
            entries, key_json, call.visible, large=any(len(e.value) > MAX_MEMO for e in entries)
        )

    return Reply(
        rows, headers, version=(prefix, headers["X-Consul-Index"], call.has("keys"), separator)
    )


async def put(call: Call) -> Reply:
    """Set value and flags. The response is false if ``?cas``, ``?acquire`` or ``?release`` fails."""
    verb = _verb(call, _PUT_VERBS, "set")
    flags, index = _unsigned(call, "flags"), _unsigned(call, "cas")
    session = call.get("acquire") or call.get("release")
    return await _write(
        call, KeyOperation(verb, call.rest, await _value(call), flags, index, session)
    )


async def delete(call: Call) -> Reply:
    """Delete a KV entry, or a prefix (``?recurse``). The response is false if ``?cas`` fails."""
    verb = _verb(call, _DELETE_VERBS, "delete")
    return await _write(call, KeyOperation(verb, call.rest, index=_unsigned(call, "cas")))


async def _write(call: Call, op: KeyOperation) -> Reply:
    try:
        await store_of(call).write(op)
    except ConflictError:
        return Reply(data=False)
    return Reply(data=True)


def key_json(entry: KeyEntry) -> str:
    """Render a key. Formatting it directly is several times faster than encoding a dict."""
    if entry.memo:
        return entry.memo
    value = f'"{b2a_base64(entry.value, newline=False).decode()}"' if entry.value else "null"
    session = f'"Session":"{entry.session}",' if entry.session else ""
    text = (
        f'{{"LockIndex":{entry.lock_index},"Key":{json_text(entry.key)},"Flags":{entry.flags},'
        f'"Value":{value},{session}'
        f'"CreateIndex":{entry.create_index},"ModifyIndex":{entry.modify_index}}}'
    )
    if len(entry.value) <= MAX_MEMO:
        entry.memo = text
    return text


async def read_limited(call: Call, limit: int, setting: str) -> bytes:
    """Read a body whose size a setting limits.

    Raises:
        HttpError: 413 in Consul's words, as soon as the limit is passed.
    """
    limit = min(limit, MAX_BODY)
    try:
        return await call.read_body(limit)
    except TooLargeError as error:
        text = (
            f"Request body({error.size} bytes) too large, max size: {limit} bytes. See {setting}."
        )
        raise HttpError(413, text) from None


async def _value(call: Call) -> bytes:
    return await read_limited(
        call, call.agent.config.limits.kv_max_value_size, "limits.kv_max_value_size"
    )


def _check(call: Call) -> None:
    key = call.rest
    if call.parameters:
        check_scope(call.parameters)
        blocking(call.parameters)
    if not key and not _is_prefix(call):
        raise HttpError(400, "Missing key name")
    if problem := key_problem(key):
        raise HttpError(400, problem)
    if "%" in call.target:
        # Unlike in service IDs, an encoded slash separates segments: a%2F%2Fb redirects to a/b.
        Target("", PATH + quote(key), PATH + key, call.target.partition("?")[2]).check_clean()


def _is_prefix(call: Call) -> bool:
    if call.method == "PUT":
        return False
    return call.has("recurse") or (call.has("keys") and call.method != "DELETE")


def _verb(call: Call, verbs: dict[str, str], default: str) -> str:
    """Return the verb that the parameters select; at most one of them may be given."""
    chosen = [verbs[name] for name in call.parameters if name in verbs]
    if len(chosen) > 1:
        shown = sorted(pair for pair in call.parameters.items() if pair[0] != "token")
        raise HttpError(400, f"Conflicting flags: {urlencode(shown, errors='surrogateescape')}")
    return chosen[0] if chosen else default


def _unsigned(call: Call, name: str) -> int:
    text = call.parameters.get(name)
    if text is None:
        return 0
    if not _UNSIGNED.fullmatch(text) or (number := int(text[-20:])) >> 64:
        raise HttpError(400, f'Invalid {name}: "{text[:60]}" is not an unsigned 64-bit number')
    return number
