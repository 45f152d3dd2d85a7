"""Sends one key query to the pool, and counts the answers."""

from itertools import islice
from typing import Literal
lazy from collections.abc import Mapping

from gossip.errors import WireError
from gossip.events import MemberStatus, QueryAnswer
from gossip.keys.result import KeyResult
from gossip.wire.keyring import KeyringError, decode_key, encode_key
from gossip.wire.serf import KeyResponse, decode_serf
lazy from gossip.calls.queries import QueryReplies
lazy from gossip.roster.pool import Pool
lazy from gossip.roster.roster import own_roster
lazy from gossip.wire.serf import KeyRequest

__all__ = ["KeyOperation", "ask", "key_counts", "send"]

type KeyOperation = Literal["list", "install", "use", "remove"]

_QUERIES: Mapping[KeyOperation, str] = {
    "list": "_serf_list-keys",
    "install": "_serf_install-key",
    "use": "_serf_use-key",
    "remove": "_serf_remove-key",
}
MAX_KEYS_LISTED = 1024
"""Most distinct keys counted in a listing, in case a member reports bogus ones."""


def send(
    pool: Pool, operation: KeyOperation, request: KeyRequest, relay_factor: int
) -> QueryReplies:
    """Send a key query. It is gossiped even if its replies are closed at once."""
    return pool.query(_QUERIES[operation], request.encode(), relay_factor=relay_factor)


async def ask(
    pool: Pool, operation: KeyOperation, request: KeyRequest, relay_factor: int
) -> KeyResult:
    """Send a key query, and wait for all alive members, up to the default query timeout."""
    waiting = own_roster(pool).listed_as(MemberStatus.ALIVE)
    result = KeyResult(num_nodes=len(waiting))
    async with send(pool, operation, request, relay_factor) as replies:
        async for reply in replies:
            if isinstance(reply, QueryAnswer):
                _count(result, reply)
                waiting.discard(reply.node)
            if not waiting:
                break
    result.missing = sorted(waiting)
    return result


def _count(result: KeyResult, answer: QueryAnswer) -> None:
    result.num_responses += 1
    result.answered.append(answer.node)
    try:
        response = decode_serf(answer.payload)
        if not isinstance(response, KeyResponse):
            raise WireError("unexpected message type")
    except WireError as error:
        result.num_errors += 1
        result.messages[answer.node] = f"Invalid key query response: {error}"
        return
    if response.message or not response.result:
        result.messages[answer.node] = response.message
    result.num_errors += not response.result
    primary = [response.primary_key] if response.primary_key else []
    for counts, keys in ((result.keys, response.keys), (result.primary_keys, primary)):
        for key in key_counts(dict.fromkeys(keys, 1)):
            if key in counts or len(counts) < MAX_KEYS_LISTED:
                counts[key] = counts.get(key, 0) + 1


def key_counts(listed: object) -> dict[str, int]:
    """Return the valid entries of an untrusted mapping from base64 key to member count."""
    counts: dict[str, int] = {}
    entries = listed.items() if isinstance(listed, dict) else ()
    for text, count in islice(entries, MAX_KEYS_LISTED):
        try:
            key = encode_key(decode_key(text))
        except KeyringError:
            continue
        if type(count) is int:
            counts[key] = count
    return counts
