"""``/v1/agent/service/<id>``: one local service, with hash-based blocking queries.

Local services have no index. A client passes the hash of its copy instead, and waits until the
service changes or is removed.
"""

import asyncio
from hashlib import blake2b

from agent.encode import to_utf8_with_question_marks
from agent.http.answers import json_text
from agent.http.api.entries import service_shown
from agent.http.api.local_access import (
    READ_SERVICE,
)
from agent.http.endpoint import Call, Methods, Reply, Route
from agent.http.error_responses import HttpError
from agent.http.query import blocking

__all__ = ["routes"]


def routes() -> tuple[Route, ...]:
    """Return the route."""
    return (Route("/v1/agent/service/", Methods.READ, service, READ_SERVICE, blocks=True),)


async def service(call: Call) -> Reply:
    """Show a service of this agent. With ``?hash=``, wait until its hash differs."""
    query = blocking(call.parameters)
    state, known = call.agent.local, call.get("hash")
    deadline = asyncio.get_running_loop().time() + query.wait
    while True:
        found = state.services.get(call.rest)
        if found is None:
            raise HttpError(404, f"unknown service ID: {call.rest}")
        shown = service_shown(found.entry)
        digest = blake2b(to_utf8_with_question_marks(json_text(shown)), digest_size=8).hexdigest()
        if digest != known or not await state.service_changed(call.rest, deadline):
            return Reply(shown | {"ContentHash": digest}, {"X-Consul-ContentHash": digest})
