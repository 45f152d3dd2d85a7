"""``/v1/txn``: operations on keys, nodes, services and checks that succeed or fail together."""

import asyncio
import json
from dataclasses import replace
from typing import Any
lazy from collections.abc import Mapping

from agent.acl.needs import may_read, to_run
from agent.decode import Body, DecodeError
from agent.http.answers import json_text, to_json
from agent.http.api.entries import check_data, node_data, service_data
from agent.http.api.kv import key_json, read_limited
from agent.http.endpoint import Access, Call, Forwards, Methods, Reply, Route
from agent.http.error_responses import HttpError
from agent.http.query import blocking, check_scope
from agent.http.reading import store_of
from agent.model.consul_fields import NODE, SCOPE, log_warnings
from agent.model.entries import DENIED, CheckEntry, Entry, KeyEntry, NodeEntry, ServiceEntry
from agent.model.registrations import check_of, node_of, service_of
from agent.store.writes import CatalogOperation, KeyOperation, Operation, Result, Txn, TxnError
lazy from agent.acl.rights import Need, Rights

__all__ = ["routes"]

MAX_OPERATIONS = 64
_KINDS = ("KV", "Node", "Service", "Check")


def routes() -> tuple[Route, ...]:
    """Return the route."""
    return (
        Route(
            "/v1/txn",
            Methods.UPDATE,
            run,
            Access(_to_run, may_read, text="per operation"),
            forwards=Forwards.LEADER,
            body=_body,
            check=_check,
            bare_errors=True,
        ),
    )


async def _to_run(call: Call, rights: Rights) -> list[Need]:
    """Check each operation. Denied ones are listed in a 409, where other routes answer 403."""
    (operations, _), catalog = await _operations(call), store_of(call).catalog
    denied = {
        position: DENIED
        for position, op in enumerate(operations)
        if not all(map(rights.grants, to_run(catalog, op, operations[:position])))
    }
    if denied:
        raise _conflict(call, operations, denied)
    return []


async def run(call: Call) -> Reply:
    """Apply all operations at one index, or answer 409 with every one that failed."""
    operations, warnings = await _operations(call)
    try:
        committed = await store_of(call).write(Txn(operations))
    except TxnError as error:
        raise _conflict(call, operations, error.failures) from None
    log_warnings(warnings, "path", "/v1/txn")
    members, headers = _read_meta(operations, known_leader=True)

    def render() -> bytes:
        results = [_result(call, entry) for entry in call.visible(committed.results)]
        return to_json({"Results": results, "Errors": None, **members}, pretty=call.pretty)

    may_be_long = any(op.verb in {"get", "get-tree"} for op in operations)
    return Reply(await asyncio.to_thread(render) if may_be_long else render(), headers)


def _conflict(
    call: Call, operations: tuple[Operation, ...], failures: Mapping[int, str]
) -> HttpError:
    # Consul reports no leader for a read that it refuses before running it.
    members, headers = _read_meta(operations, known_leader=DENIED not in failures.values())
    errors = [{"OpIndex": position, "What": text} for position, text in failures.items()]
    body = to_json({"Results": None, "Errors": errors, **members}, pretty=call.pretty)
    return HttpError(409, body.decode(), headers)


def _read_meta(
    operations: tuple[Operation, ...], *, known_leader: bool
) -> tuple[dict[str, Any], dict[str, str]]:
    """Return the extra fields and headers of an answer. Read-only transactions have more."""
    headers = {"Content-Type": "application/json"}
    if any(op.writes for op in operations):
        return {}, headers
    return (
        {"Index": 0, "LastContact": 0, "KnownLeader": known_leader, "ConsistencyLevel": ""},
        headers | {"X-Consul-KnownLeader": json_text(known_leader), "X-Consul-LastContact": "0"},
    )


def _result(call: Call, entry: Result) -> dict[str, Any]:
    match entry:
        case KeyEntry():
            return {"KV": json.loads(key_json(entry))}
        case NodeEntry():
            return {"Node": node_data(entry, call.agent.config.datacenter)}
        case ServiceEntry():
            return {"Service": service_data(entry)}
        case CheckEntry():
            return {"Check": check_data(entry) | {"ServiceTags": entry.service_tags or None}}


def _check(call: Call) -> None:
    check_scope(call.parameters)
    blocking(call.parameters)


async def _body(call: Call) -> bytes:
    limits = call.agent.config.limits
    limit = max(limits.txn_max_req_len, limits.kv_max_value_size)  # as in Consul
    return await read_limited(call, limit, "limits.txn_max_req_len")


async def _operations(call: Call) -> tuple[tuple[Operation, ...], list[str]]:
    """Return the operations, and the warnings about their ignored fields."""
    try:
        bodies = list(map(Body, Body.parse_list(await _body(call))))
        if len(bodies) > MAX_OPERATIONS:
            counts = f"{len(bodies)} > {MAX_OPERATIONS}"
            raise HttpError(413, f"Transaction contains too many operations ({counts})")
        operations = tuple(map(_operation, bodies))
    except DecodeError as error:
        raise HttpError(400, f"Failed to parse body: {error}") from None
    limit = call.agent.config.limits.kv_max_value_size
    for op in operations:
        if isinstance(op, KeyOperation) and len(op.value) > limit:
            raise HttpError(
                413, f'Value for key "{op.key}" is too large ({len(op.value)} > {limit} bytes)'
            )
    return operations, sorted({warning for body in bodies for warning in body.warnings()})


def _operation(outer: Body) -> Operation:
    given = [(kind, body) for kind in _KINDS if (body := outer.object(kind)) is not None]
    if len(given) != 1:
        raise DecodeError(f"an operation must have exactly one of {', '.join(_KINDS)}")
    kind, body = given[0]
    op = _key_operation(body) if kind == "KV" else _catalog_operation(kind, body)
    outer.refuse_unknown()
    return op


def _key_operation(body: Body) -> KeyOperation:
    body.ignore(SCOPE)
    return KeyOperation(
        body.text("Verb"),
        body.text("Key"),
        body.binary("Value"),
        body.unsigned("Flags"),
        body.unsigned("Index"),
        body.text("Session"),
    )


def _catalog_operation(kind: str, body: Body) -> CatalogOperation:
    fields = body.object(kind) or Body({})
    fields.known("Datacenter", "ContentHash")
    entry: Entry
    if kind == "Node":
        fields.ignore(NODE)
        entry = replace(node_of(fields), meta=fields.mapping("Meta"))
    elif kind == "Service":
        entry = service_of(fields, body.text("Node"))
    else:
        entry = check_of(fields, fields.text("Node"))
    return CatalogOperation(body.text("Verb"), entry, fields.unsigned("ModifyIndex"))
