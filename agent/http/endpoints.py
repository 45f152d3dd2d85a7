"""Endpoints: from a route and a parsed request to an answer, made here or fetched from a server.

Both listeners of an agent end here: the HTTP interface, and the port on which servers take what other
agents forward. So what a route declares (it blocks, it changes state, who may serve it) means the same
whichever way a request came.
"""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING

from agent.acl.resolver import NEEDS_TLS
from agent.acl.rights import ANONYMOUS, AclError
from agent.catalog.definitions import DefinitionError
from agent.decode import DecodeError
from agent.forward.messages import Answer
from agent.http.access import OPEN, run_authorized
from agent.http.access_log import redact
from agent.http.answers import Renderer
from agent.http.endpoint import NOTHING, Forwards
from agent.http.error_responses import HttpError
from agent.http.query import blocking, check_scope, token_of
from agent.http.reading import JITTER, with_own_name
from agent.overload import BusyError
from agent.secrets.credentials import can_be_sent
from gossip.errors import GossipError

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from agent.agent import Agent
    from agent.http.endpoint import Call, Route
    from agent.http.gate import Gate

__all__ = ["FORWARD_TIMEOUT", "Endpoints"]

log = logging.getLogger(__name__)

FORWARD_TIMEOUT = 10.0
"""Seconds for a forwarded request, besides the time that a blocking query waits at its server."""

UNPROVED = (
    "a client sent a token, and its request is forwarded without: tokens go only to servers that are"
    " proved, which needs verify_server_hostname and ca_file"
)


class Endpoints:
    """Runs the handlers of one agent for one listener.

    Args:
        agent: whom the handlers ask.
        gate: of the listener; it has the places for blocking queries.

    Attributes:
        writes: changes in progress; they go on without their client.
        renderer: makes the JSON.
    """

    def __init__(self, agent: Agent, gate: Gate) -> None:
        self._agent = agent
        self._gate = gate
        self._warned_about_token = False
        self.writes: set[asyncio.Task[Answer]] = set()
        self.renderer = Renderer()

    async def finish_writes(self, seconds: float) -> None:
        """Wait, so long at most, for the changes in progress."""
        if self.writes:
            await asyncio.wait(self.writes, timeout=seconds)

    async def run(self, route: Route, call: Call) -> Answer:
        """Do what a request asks for.

        Raises:
            HttpError: the answer is this error.
            GossipError: it failed behind the handler.
        """
        if call.parameters and not route.writes:
            _narrow(route, call)
        if route.check is not None:
            route.check(call)
        if route.blocks and call.waits:
            with self._gate.blocking_slot():
                return await self._serve(route, call)
        if not route.writes:
            return await self._serve(route, call)
        # A change that has begun is finished even if its client does not wait for the answer.
        task = asyncio.ensure_future(self._serve(route, call))
        self.writes.add(task)
        task.add_done_callback(self.writes.discard)
        return await asyncio.shield(task)

    async def _serve(self, route: Route, call: Call) -> Answer:
        try:
            return await self._handle_or_forward(route, call)
        except GossipError as error:
            answer = _error_answer(error)
            answer.headers.update(route.error_headers)
            return answer

    async def _handle_or_forward(self, route: Route, call: Call) -> Answer:
        datacenter = await self._datacenter(route, call)
        if self._belongs_elsewhere(route, datacenter):
            return await self._forward(route, call, datacenter)
        has_acls = self._agent.config.acl_datacenter
        reply = await (run_authorized(route, call) if has_acls else route.handler(call))
        if reply.lines is not None:
            return Answer(200, lines=reply.lines)
        if reply.data is NOTHING:
            return Answer(reply.status, reply.text.encode("utf-8", "replace"), reply.headers)
        if isinstance(reply.data, bytes):
            return Answer(reply.status, reply.data, reply.headers)
        body = await self.renderer.render(route, reply, pretty=call.pretty, rights=call.rights)
        return Answer(reply.status, body, {"Content-Type": "application/json"} | reply.headers)

    async def _datacenter(self, route: Route, call: Call) -> str:
        """The datacenter that a request is for."""
        if route.forwards is Forwards.ACL:
            return self._agent.config.acl_datacenter
        named = route.datacenter(await call.read_body(route.max_body)) if route.datacenter else ""
        return named or call.get("dc") or self._agent.config.datacenter

    def _belongs_elsewhere(self, route: Route, datacenter: str) -> bool:
        match route.forwards:
            case Forwards.NEVER | Forwards.HANDLER:
                return False
            case Forwards.WAN:
                config, servers = self._agent.config, self._agent.servers
                # Without one, its own datacenter is what it knows, and true as far as it goes.
                return not config.server and any(s.ours for s in servers.of(config.datacenter))
            case _ if datacenter != self._agent.config.datacenter:
                return True
            case Forwards.DATACENTER:
                return False
            case Forwards.SERVER:
                return not self._agent.config.server
            case Forwards.LEADER | Forwards.LEADER_IF_ANY | Forwards.ACL:
                return not self._agent.leads and (
                    route.forwards is not Forwards.LEADER_IF_ANY
                    or self._agent.servers.has_leader_of_ours()
                )

    async def _forward(self, route: Route, call: Call, datacenter: str) -> Answer:
        wait = 0.0
        if route.blocks:
            query = blocking(call.parameters)  # a mistake is reported without a journey
            wait = query.wait * (1 + JITTER) if query.index else 0.0
        if route.body is not None:
            body = await route.body(call)
        else:
            body = await call.read_body(route.max_body) if route.max_body else b""
        self._check_token_travels(route, call)
        return await self._agent.forwarder.request(
            datacenter,
            call.method,
            with_own_name(call),
            body,
            token=call.token,
            deadline=asyncio.get_running_loop().time() + FORWARD_TIMEOUT + wait,
            hops=call.hops,
            from_client=call.from_client,
            leader=route.forwards in {Forwards.LEADER, Forwards.LEADER_IF_ANY, Forwards.ACL},
            bare_errors=route.bare_errors,
        )

    def _check_token_travels(self, route: Route, call: Call) -> None:
        """Refuse a request whose token cannot be forwarded. Without ACLs a warning is enough."""
        if not can_be_sent(call.token):
            raise HttpError(400, "The token has characters that no token has, or too many")
        if self._agent.forwarder.sends_tokens:
            return
        reads_token = route.access is not OPEN or route.forwards is Forwards.ACL
        needs_token = reads_token and call.token not in {"", ANONYMOUS}
        if self._agent.config.acl_datacenter and (route.has_tokens or needs_token):
            raise AclError(NEEDS_TLS)
        if token_of(call.parameters, call.headers) and not self._warned_about_token:
            self._warned_about_token = True
            log.warning("%s", UNPROVED)

    async def guarded(self, work: Awaitable[Answer], method: str, target: str) -> Answer:
        """Await an answer; errors become the answers that Consul gives to them.

        Args:
            work: what makes the answer.
            method: of the request, for the log.
            target: likewise.
        """
        try:
            return await work
        except HttpError as error:
            return Answer(error.status, error.text.encode("utf-8", "replace"), error.headers)
        except GossipError as error:
            return _error_answer(error)
        except Exception:
            log.exception("request failed method=%s url=%s", method, redact(target))
            return Answer(500, b"Internal error")


def _error_answer(error: GossipError) -> Answer:
    text = str(error).encode("utf-8", "replace")
    match error:
        case DecodeError():
            return Answer(400, b"Request decode failed: " + text)
        case DefinitionError():
            return Answer(400, text)
        case AclError():
            return Answer(403, text)
        case BusyError():
            return Answer(429, text, {"Retry-After": "1"})
        case _:
            return Answer(500, text)


def _narrow(route: Route, call: Call) -> None:
    """Prepare what narrows an answer; what cannot be done is refused, or the client gets too much.

    Raises:
        HttpError: 400.
    """
    check_scope(call.parameters)
    if text := call.get("filter"):
        if route.filters is None:
            raise HttpError(
                400, 'Invalid query parameter: "filter" - Not supported by this endpoint'
            )
        from agent.http.filters.matching import compile_filter  # noqa: PLC0415 - most never need it
        from agent.http.filters.syntax import FilterError  # noqa: PLC0415

        try:
            call.matches = compile_filter(text, route.filters)
        except FilterError as error:
            raise HttpError(400, str(error)) from None
