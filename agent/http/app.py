"""The HTTP interface, on which an agent serves its clients.

A request passes the gate (connection limits and timeouts) and then goes to the dispatcher. Every
response carries the security headers for browsers.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from agent.config.addresses import UNIX
from agent.forward.messages import TOKEN_HEADER, Answer
from agent.http.api.routes import new_router
from agent.http.dispatcher import Dispatcher
from agent.http.endpoint import Call
from agent.http.gate import GateLimits
from agent.http.guard import Caller
from agent.http.listener import ACCEPTED, Listener, local_ip, remote_ip
from agent.http.sending import BASE_HEADERS, TEXT, send_lines
from agent.net.listeners import listen_tcp, listen_unix, remove_socket, serve
from agent.overload import BusyError

if TYPE_CHECKING:
    import socket
    from collections.abc import AsyncGenerator

    from aiohttp.web_request import BaseRequest
    from aiohttp.web_response import StreamResponse

    from agent.http.sending import WholeAnswer
    from agent.monitoring.monitor import Monitor

__all__ = ["HttpServer"]

log = logging.getLogger(__name__)


class HttpServer(Listener):
    """Serves one agent on its HTTP addresses.

    `limits` defaults to the standard limits, with the configured connections per client.
    """

    def __init__(self, monitor: Monitor, *, limits: GateLimits | None = None) -> None:
        agent = monitor.agent
        config = agent.config
        super().__init__(
            limits or GateLimits(per_client=config.limits.http_max_conns_per_client),
            BASE_HEADERS,
            agent.spare_files,
        )
        self._agent, self._monitor = agent, monitor
        self._set_headers()
        monitor.connections["http"] = self.gate.counts
        self._paths: list[Path] = []
        self.dispatcher = Dispatcher(monitor, self.gate, new_router())

    def follow_config(self) -> None:
        """Apply the agent's current configuration. Open connections stay open."""
        config = self._agent.config
        self.dispatcher.follow_config()
        self.gate.limits = replace(
            self.gate.limits, per_client=config.limits.http_max_conns_per_client
        )
        self._set_headers()

    def _set_headers(self) -> None:
        config = self._agent.config
        policy = {"X-Consul-Default-ACL-Policy": "allow" if config.acl_allows else "deny"}
        self._headers = BASE_HEADERS | policy | dict(config.http_config.response_headers)

    async def start(self) -> None:
        """Listen on all HTTP addresses.

        Raises:
            OSError: an address cannot be bound; nothing is left open.
        """
        self._open()
        config = self._agent.config
        # If IPv4 addresses are bound too, `::` must be IPv6-only, or the port would be in use.
        v6_only = any(not bind.startswith(UNIX) and ":" not in bind for bind in config.http_binds)
        try:
            for bind in config.http_binds:
                if bind.startswith(UNIX):
                    path = Path(bind.removeprefix(UNIX))
                    await self._listen_on(listen_unix(path), path)
                    continue
                await self._listen_tcp(bind, config.ports.http, v6_only=v6_only)
                self._monitor.http_port = self.addresses[0][1]
            if config.ports.https >= 0:
                await self._listen_https()
        except BaseException:
            await self.close()
            raise

    async def _listen_https(self) -> None:
        """Serve HTTPS behind the same gate. Problems only warn: older releases ignored the port."""
        config = self._agent.config
        if not config.tls.cert_file:
            log.warning("ports.https has no effect without cert_file and key_file")
            return
        from agent.http.tls_layer import TlsLayer  # noqa: PLC0415 - only needed with TLS

        def make_protocol() -> asyncio.Protocol:
            tls = self._agent.tls
            if tls is None or tls.incoming is None:  # a reload removed the certificate
                return asyncio.Protocol()
            return TlsLayer(
                tls.incoming,
                self._make_protocol,
                lambda why: log.debug("handshake failed error=%s", why),
            )

        ips = [
            ip
            for ip in (config.addresses.https or config.client_addr).split()
            if not ip.startswith(UNIX)
        ]
        for ip in ips:
            try:
                sock = listen_tcp(
                    ip, config.ports.https, v6_only=any(":" not in one for one in ips)
                )
            except (OSError, ValueError) as error:
                log.warning("cannot bind ports.https: %s", error)
                continue
            self._sockets.append(await serve(lambda: self.gate(make_protocol), sock))
            log.info("HTTPS listens address=%s port=%d", *sock.getsockname()[:2])

    async def _listen_on(self, sock: socket.socket, path: Path) -> None:
        self._paths.append(path)
        self._sockets.append(await serve(self.gate, sock))

    async def close(self) -> None:
        """Remove the Unix sockets and close the listener."""
        for path in self._paths:
            remove_socket(path)
        self._paths.clear()
        await super().close()

    async def _finish_work(self, seconds: float) -> None:
        await self.dispatcher.finish_writes(seconds)

    # One request

    async def _answer(self, request: BaseRequest) -> WholeAnswer | StreamResponse:
        headers = request.headers
        call = Call(
            self._agent, request.method, request.raw_path, headers, self._body_reader(request)
        )
        over_tls = request.get_extra_info(ACCEPTED) is not None  # only `tls_layer` sets it
        caller = Caller(remote_ip(request), local_ip(request), headers, over_tls)
        answer = await self.dispatcher.dispatch(call, caller)
        if answer.lines is not None:
            return await self._send_lines(request, answer.lines, answer.headers)
        return self._respond(answer.status, answer.body, answer.headers)

    async def ask(self, target: str, token: str = "") -> Answer:
        """Answer a GET made by the agent itself. The guard's rules for clients do not apply."""
        headers = {TOKEN_HEADER: token} if token else {}
        call = Call(self._agent, "GET", target, headers, _no_body, local=True, from_client=False)
        return await self.dispatcher.dispatch(call)

    async def _send_lines(
        self, request: BaseRequest, lines: AsyncGenerator[str], headers: dict[str, str]
    ) -> WholeAnswer | StreamResponse:
        """Stream lines until the client disconnects. The stream counts as a blocking query."""
        headers = {**self._headers, "Content-Type": TEXT, **headers}
        async with contextlib.aclosing(lines):
            try:
                with self.gate.blocking_slot():
                    return await send_lines(request, headers, lines)
            except BusyError as error:
                return self._respond(429, str(error).encode(), {"Retry-After": "1"})


async def _no_body(_limit: int) -> bytes:
    return b""
