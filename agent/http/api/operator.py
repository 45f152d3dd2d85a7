"""``/v1/operator/keyring``: list and change the gossip keys of all pools.

As in Consul, this covers the WAN pool and every datacenter's LAN pool. The server that receives a
client's request repeats it to one server in each other datacenter. Those servers report on their
own LAN pool only, including any errors. Listing reveals the keys, so it is guarded like a write.
"""

import logging
import re

from agent.acl.rights import Need, Rights
from agent.config.rule_language import Policy
from agent.decode import Body
from agent.http.api.key_operations import KEYRING_PATH, METHODS, KeyCommand, error_text, operate
from agent.http.endpoint import Access, Call, Forwards, Methods, Reply, Route
from agent.http.error_responses import HttpError
from agent.http.guard import proxy_header
from agent.http.query import parse_truth
from agent.logs.lines import Value
from gossip.wire.keyring import KeyringError, decode_key
lazy from gossip.keys.manager import KeyOperation

__all__ = ["routes"]

log = logging.getLogger(__name__)

MAX_BODY = 4096
"""Maximum size of a request in bytes. A key takes 44."""
MAX_RELAY_FACTOR = 5
_OPERATIONS: dict[str, KeyOperation] = {method: name for name, method in METHODS.items()}


def routes() -> tuple[Route, ...]:
    """Return the route."""
    return (
        Route(
            KEYRING_PATH,
            Methods.KEYRING,
            keyring,
            Access(_to_operate, text="keyring:read for GET without `?probe`, else keyring:write"),
            forwards=Forwards.HANDLER,
            secret=True,
        ),
    )


async def _to_operate(call: Call, _rights: Rights) -> list[Need]:
    is_read = call.method == "GET" and not call.has("probe")  # Serf takes a probe for an install
    return [Need("keyring", Policy.READ if is_read else Policy.WRITE)]


async def keyring(call: Call) -> Reply:
    """List the gossip keys, or have all members install (POST), use (PUT) or remove one.

    A list names each pool's failed members in ``FailedNodes``, if it has any. Consul's list never
    does, so ours has the header ``X-Gossip-Names-Failed: true``.

    PUT and DELETE fail while another change of the keys is running, unless they have ``?force``.
    ``gossip keyring`` uses three more parameters. With ``?probe``, Serf and Consul members answer a
    GET without listing their keys. ``?claim=FINGERPRINT`` makes a change a step of the rotation to
    that key, and a POST of that key with ``?unclaim`` ends the rotation.
    """
    operation = _OPERATIONS[call.method]
    text = ""
    if operation != "list":
        text = Body.parse(await call.read_body(MAX_BODY)).text("Key")
    relay_factor, local_only = relay_factor_of(call), _local_only(call)
    if local_only and operation != "list":
        raise HttpError(
            400, "Invalid use of local-only: local-only can only be set for list requests"
        )
    try:
        key = decode_key(text) if text or operation != "list" else b""
    except KeyringError as error:
        raise HttpError(500, str(error)) from None
    command = KeyCommand(
        operation,
        key,
        relay_factor,
        call.token,
        force=call.has("force"),
        probe=operation == "list" and call.has("probe"),
        claim=0 if operation == "list" else _claim_of(call),
        release=operation == "install" and call.has("unclaim"),
    )
    answers = await operate(call.agent, command, local_only=local_only or call.hops > 0)
    if operation == "list":
        _log_listing(call)
    if call.hops:
        return Reply([answer.to_json() for answer in answers])
    if problem := error_text(answers):
        raise HttpError(500, problem)
    if operation != "list":
        return Reply()
    return Reply([answer.to_json() for answer in answers], {"X-Gossip-Names-Failed": "true"})


def _log_listing(call: Call) -> None:
    """Say who asked for the keys. An ACL token's ID is its secret, so it cannot be named."""
    caller = call.caller
    if caller is None:  # the server that the client asked has logged its address
        log.info("gossip keys listed interface=server-port from=another-server")
        return
    client = "with a token" if call.given_token else "without a token"
    if header := proxy_header(caller.headers):
        client += f", through a proxy ({header})"
    sender = caller.remote or "unix"
    log.info("gossip keys listed interface=http from=%s client=%s", sender, Value(client))


def relay_factor_of(call: Call) -> int:
    """Parse ``?relay-factor=``.

    Raises:
        HttpError: 400 unless it is a number from 0 to 5.
    """
    text = call.get("relay-factor")
    if not re.fullmatch(r"[+-]?[0-9]{0,9}", text) or text in {"+", "-"}:
        raise HttpError(400, f'Error parsing relay factor: "{text[:20]}" is not a whole number')
    factor = int(text or "0")
    if not 0 <= factor <= MAX_RELAY_FACTOR:
        raise HttpError(
            400, f"Invalid relay-factor: Relay factor must be in range: [0, {MAX_RELAY_FACTOR}]"
        )
    return factor


def _claim_of(call: Call) -> int:
    text = call.get("claim")
    if text and not re.fullmatch(r"[0-9a-f]{16}", text):
        raise HttpError(400, "Invalid claim: it is not the fingerprint of a key")
    return int(text or "0", 16)


def _local_only(call: Call) -> bool:
    text = call.get("local-only")
    try:
        return parse_truth(text, empty=False)
    except ValueError:
        raise HttpError(
            400, f'Error parsing local-only: "{text[:20]}" is not true or false'
        ) from None
