"""The gRPC check: calls ``grpc.health.v1.Health/Check``. Only ``SERVING`` is passing.

The outputs are Consul's. The call itself is in `agent.check_runners.grpc_call`, which needs the
optional ``grpc`` extra and is imported when the first check runs.

Proxies in the environment are not used.
"""

import asyncio
import importlib
import importlib.util
import logging
lazy from collections.abc import Awaitable, Callable

from agent.check_runners.periodic import Result
from agent.logs.lines import Value
from agent.model.entries import Status
from agent.net.dial import ClientTls, DialError, lookup_remark
from agent.process.captured import cut
from gossip.errors import GossipError
from gossip.system.extras import install_hint
lazy from agent.model.definitions import CheckDefinition
lazy from agent.net.dial import Dialer

__all__ = ["GrpcClient", "RpcError", "needs_extra"]

log = logging.getLogger(__name__)


def needs_extra() -> str:
    """Return the message for an installation that cannot run gRPC checks."""
    return f"gRPC checks need grpclib and protobuf; {install_hint('grpc')}"


class RpcError(GossipError):
    """A call failed. The message has the format of Go's gRPC client."""

    def __init__(self, code: str, description: str) -> None:
        super().__init__(f"rpc error: code = {code} desc = {description}")


class GrpcClient:
    """Runs the gRPC checks of one agent. Each run opens a new connection."""

    def __init__(self, dialer: Dialer) -> None:
        self._dialer = dialer
        self._call: Callable[..., Awaitable[str]] | None = None
        self._importing = asyncio.Lock()

    @property
    def is_installed(self) -> bool:
        """Whether the extra is present. This does not import it."""
        try:
            return self._call is not None or importlib.util.find_spec("grpclib") is not None
        except ImportError:
            return False

    async def ask(self, check: CheckDefinition, within: float) -> Result:
        """Run the check once. `within` is the timeout in seconds for connecting and the call."""
        call = await self._load()
        if call is None:
            return Result(Status.CRITICAL, needs_extra())
        address, _, service = check.target.partition("/")
        host, _, port = address.rpartition(":")
        host = host.strip("[]") or "localhost"
        tls = ClientTls(verify=not check.skip_verify, name=check.tls_server_name, http2=True)
        tls_name = check.tls_server_name if check.grpc_tls else ""
        try:
            async with asyncio.timeout(within):
                streams = await self._dialer.connect(
                    host, int(port), tls if check.grpc_tls else None
                )
                status = await call(*streams, tls_name or host, int(port), service)
        except TimeoutError as error:
            output = str(RpcError("DeadlineExceeded", "context deadline exceeded"))
            output += lookup_remark(error)
        except DialError as error:
            reason = f'connection error: desc = "transport: Error while dialing {error}"'
            output = str(RpcError("Unavailable", reason))
        except RpcError as error:
            output = str(error)
        else:
            if status == "SERVING":
                return Result(Status.PASSING, f"gRPC check {check.target}: success")
            output = f"gRPC {check.target} serving status: {status}"
        return Result(Status.CRITICAL, cut(output))

    async def _load(self) -> Callable[..., Awaitable[str]] | None:
        """Import the library in a thread. Each run retries, so installing it needs no restart."""
        async with self._importing:
            if self._call is None and self.is_installed:
                try:
                    name = "agent.check_runners.grpc_call"
                    self._call = (await asyncio.to_thread(importlib.import_module, name)).call
                except ImportError as error:
                    log.warning("the grpc extra is incomplete error=%s", Value(str(error)))
        return self._call
