"""What the commands share that talk to an agent: errors with a heading, and following changes."""

from __future__ import annotations

import time

from agent.commands.support.base import CommandError
from agent.commands.support.client import ApiError
from agent.flags import suggest
from agent.watches.pacing import pause_after

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping
    from typing import Any

    from agent.commands.support.base import Context
    from agent.commands.support.client import Client, Response

__all__ = [
    "ANSWER_TIMEOUT",
    "WAIT",
    "follow",
    "heading",
    "known",
    "own_name",
    "passes",
    "unknown",
    "with_next_step",
]

WAIT = 55.0  # seconds of a blocking query; a peer that vanished is noticed after little more
ANSWER_TIMEOUT = WAIT * 17 / 16 + 20.0  # its jitter, and seconds that an answer may be late
_RETRY_MAX = 15.0

_NEXT_STEPS = {
    "is not trusted": "-ca-file names the certificates to trust",
    "it does not speak TLS": "ask it by http:// and without CONSUL_HTTP_SSL",
    "HTTP request to an HTTPS server": "ask it by https://",
    "No known Consul servers": "the catalog needs a server, which `gossip agent -server -bootstrap` "
    "starts: join it with `gossip join`",
    "No cluster leader": "one server needs -bootstrap to lead, and a few seconds after its start",
    "No path to datacenter": "`gossip catalog datacenters` lists those that are known",
    "ACL bootstrap no longer allowed": "use the existing management token, or set acl_master_token on the server",
    "Cannot delete anonymous token": "`gossip acl update -rules= anonymous` removes its rules",
    "Cannot modify root ACL": "choose another ID",
    # These three start with "Permission denied", but another token would not help.
    "over verified TLS": "",
    "the ACL datacenter cannot be reached": "",
    "the server cannot check tokens": "",
    "Permission denied": "pass a token with this permission in -token, -token-file or CONSUL_HTTP_TOKEN",
    "ACL not found": "the token is unknown or was destroyed: check -token, -token-file and CONSUL_HTTP_TOKEN",
    "ACL support disabled": "set acl_datacenter in the configuration of the agents to enable ACLs",
    "invalid session": "`gossip session list` shows the live sessions",
    "(Endpoint is blocked by agent configuration)": "see http_config.block_endpoints of the agent",
    "(Access is restricted)": "see http_config.allow_write_http_from of the agent",
    "* Failed to join ": "once a member answers, repeat this; an agent with -retry-join does so by itself",
    "cannot connect to ": "is an agent running? `gossip agent -dev` starts one to try; -http-addr names one "
    "elsewhere",
}
"""What to do about an error, by a part of its text; the first that fits counts."""


def with_next_step(error: ApiError) -> str:
    """The text of an error, and what to do next where that is known."""
    text = str(error)
    step = next((step for part, step in _NEXT_STEPS.items() if part in text), "")
    return f"{text}; {step}" if step else text


class heading:  # noqa: N801 - used as a statement, like the makers of contexts in contextlib
    """Turn an `ApiError` in the block into a `CommandError` that says what was being done."""

    def __init__(self, text: str) -> None:
        self._text = text

    def __enter__(self) -> None:
        return None

    def __exit__(self, _kind: object, error: object, _traceback: object) -> None:
        if isinstance(error, ApiError):
            details = {"Status": error.status} if error.status else {}
            raise CommandError(f"{self._text}: {with_next_step(error)}", **details) from None


def known(client: Client, path: str, query: Mapping[str, object] | None = None) -> list[Any] | None:
    """What a list or object of the agent holds, its keys for an object; None if the agent does not say.

    It tells whether a name exists before something is done to it, which the agent may still allow.

    Raises:
        ApiError: the agent does not answer.
    """
    try:
        value = client.get(path, query).json()
    except ApiError as error:
        if not error.status:
            raise
        return None
    return list(value) if isinstance(value, dict | list) else None


def own_name(client: Client, *, wan: bool) -> str:
    """What the agent that is asked is called in the LAN pool, or in the WAN pool.

    Raises:
        ApiError: it does not say.
    """
    response = client.get("/v1/agent/self")
    try:
        config = response.json()["Config"]
        name, datacenter = str(config["NodeName"]), str(config["Datacenter"])
    except (TypeError, KeyError):
        raise ApiError(f"the answer of {response.address} has no NodeName") from None
    return f"{name}.{datacenter}" if wan else name


def unknown(what: str, name: str, names: Iterable[str], listing: str) -> str:
    """What to say of a name that nobody has: the nearest that exists, or what lists them."""
    near = suggest(name, names) or f"; `{listing}` lists them"
    return f'there is no {what} "{name}"{near}'


def follow(
    context: Context, client: Client, path: str, query: dict[str, object]
) -> Iterator[tuple[Response, bool]]:
    """Answers of a blocking query for ever, each with whether the agent was lost before it.

    The first request fails like any other; later ones are repeated until the agent is back, which is
    noted on stderr. An agent that sends no index is asked again every second.

    Raises:
        ApiError: the first request failed, or the agent refuses a later one.
    """
    index, lost, delay = 0, False, 1.0
    first = True
    while True:
        started = time.monotonic()
        asked = query | ({"index": index, "wait": f"{WAIT:g}s"} if index else {})
        try:
            response = client.get(path, asked, timeout=ANSWER_TIMEOUT)
        except ApiError as error:
            if first or not passes(error):
                raise
            if not lost:
                context.note(f"{error}; trying again")
            lost, index = True, 0
            time.sleep(delay)
            delay = min(delay * 2, _RETRY_MAX)
            continue
        if lost:
            context.note(f"connected to {client.address} again")
        yield response, lost
        first, lost, delay = False, False, 1.0
        time.sleep(pause_after(response.index, index, time.monotonic() - started))
        index = response.index


def passes(error: ApiError) -> bool:
    """Whether trying again may help: the agent is away, overloaded or failed inside."""
    return error.status in {0, 429} or error.status >= 500
