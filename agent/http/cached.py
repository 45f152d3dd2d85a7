"""``?cached``: answers a read from the agent's cache (`agent.forward.cache`), as Consul does.

Unlike us, Consul ignores ``no-cache``, and heeds the other directives of ``Cache-Control`` only for
the list of datacenters.
"""

from math import inf

from agent.durations import parse_duration
from agent.forward.cache import Freshness
from agent.forward.messages import TOKEN_HEADER, Answer
from agent.http.access import OPEN
from agent.http.endpoint import Call
from agent.http.error_responses import HttpError
from agent.http.query import blocking, unquote
from agent.http.reading import WAIT
from agent.secrets.credentials import digest
lazy from agent.agent import Agent
lazy from agent.forward.cache import Fetch
lazy from agent.http.endpoint import Route

__all__ = ["answer_cached", "cache_scope"]

_NOT_IN_KEY = frozenset({"", "cached", "index", "wait", "token"})


async def answer_cached(route: Route, call: Call) -> Answer:
    """Answer from the cache, which sends the request again without ``?cached``.

    Raises:
        HttpError: 400 with Consul's text.
        GossipError: the token is unknown or cannot be checked.
    """
    if call.has("consistent"):
        raise HttpError(400, "Cannot specify ?cached with ?consistent, conflicting semantics.")
    freshness = _freshness(call.headers.get("Cache-Control", ""))
    if route.blocks:  # Consul serves these during an outage, whatever the header says
        freshness = freshness._replace(stale_if_error=inf)
    cache, target = call.agent.cache, _plain_target(call)
    fetch, key = _fetcher(call, target), await _key(route, call, target)
    if route.blocks and (query := blocking(call.parameters, default=WAIT)).index:
        answer, age, _ = await cache.wait(key, fetch, query.index, query.wait)
        if (current := await _key(route, call, target)) != key:  # its rights changed meanwhile
            answer, age, _ = await cache.read(current, fetch, freshness)
    else:
        answer, age, _ = await cache.read(key, fetch, freshness)
    headers = dict(answer.headers)
    if answer.status == 200:
        headers |= {"X-Cache": "MISS"} if age is None else {"X-Cache": "HIT", "Age": str(int(age))}
    return Answer(answer.status, answer.body, headers)


def _plain_target(call: Call) -> str:
    """Return the target without the parameters that leave the content of the answer unchanged."""
    path, _, query = call.target.partition("?")
    kept = (one for one in query.split("&") if unquote(one.partition("=")[0]) not in _NOT_IN_KEY)
    return f"{path}?{'&'.join(kept)}"


async def cache_scope(agent: Agent, token: str, patience: float | None = None) -> str:
    """Check a token and return its part of a cache key, which changes with the token's rules."""
    return f"{digest(token).hex()} {hash(await agent.acl.grant(token, patience))}"


async def _key(route: Route, call: Call, target: str) -> str:
    if call.agent.config.acl_datacenter and route.access is not OPEN:
        return f"{await cache_scope(call.agent, call.token)} {target}"
    return f"{digest(call.token).hex()} {target}"


def _fetcher(call: Call, target: str) -> Fetch:
    """Return a function that repeats the request, also after its client has gone."""
    agent, token, from_client, dispatch = call.agent, call.token, call.from_client, call.dispatch
    headers = {TOKEN_HEADER: token} if call.given_token else {}

    async def fetch(index: int, wait: float) -> Answer:
        query = f"&index={index}&wait={wait:.3f}s" if index else ""
        again = Call(agent, "GET", target + query, headers, _no_body, from_client=from_client)
        if again.token != token:
            return Answer(403, b"Permission denied: the agent's default token has changed")
        return await dispatch(again)

    return fetch


async def _no_body(_limit: int) -> bytes:
    return b""


def _freshness(header: str) -> Freshness:
    """Parse ``Cache-Control``. Unknown directives are ignored."""
    seconds = {"max-age": inf, "stale-if-error": 0.0}
    revalidates = False
    for directive in header.lower().split(","):
        name, _, value = directive.strip().partition("=")
        revalidates |= name in {"must-revalidate", "no-cache"}
        if name in seconds:
            try:
                seconds[name] = parse_duration(f"{value}s")
            except ValueError:
                raise HttpError(400, "Invalid Cache-Control header.") from None
    max_age = inf if seconds["max-age"] < 0 else seconds["max-age"]
    return Freshness(0.0 if revalidates else max_age, seconds["stale-if-error"])
