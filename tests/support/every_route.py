"""Requests for every route in the table, so that a test of a rule includes a new route by itself."""

import asyncio
from contextlib import aclosing, suppress

from agent.http.api.routes import ROUTES
from agent.http.endpoint import Call
from agent.http.guard import Caller

STREAM_TIME = 0.5
"""Seconds of virtual time."""


def requests(one, rests):
    """Yield each route with its methods and paths. `rests` complete the paths of prefix routes."""
    for route in ROUTES:
        is_prefix = route.path.endswith("/") and route.path != "/"
        methods = route.methods.allowed(strict=True)
        own_rests = rests if is_prefix else [""]
        if route.path == "/v1/agent/join/":  # it would look the names up, and dial them
            own_rests = [one.gossip]
        for rest in own_rests:
            for method in methods:
                yield route, method, route.path + rest


async def answer_of(one, method, target, headers, body=b"", *, source="127.0.0.1"):
    """Return the status, and the headers and body as one text. A stream is read for a while."""

    async def read_body(_limit):
        return body

    call = Call(one.agent, method, target, headers, read_body)
    answer = await one.http.dispatcher.dispatch(call, Caller(source, "127.0.0.1", headers))
    lines = [str(answer.headers), answer.body.decode(errors="replace")]
    if answer.lines is not None:
        with suppress(TimeoutError):
            async with aclosing(answer.lines), asyncio.timeout(STREAM_TIME):
                async for line in answer.lines:
                    lines.append(line)  # noqa: PERF401 - the timeout must keep what has arrived
    return answer.status, "\n".join(lines)
