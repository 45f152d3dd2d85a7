"""One call of gRPC's health service, made with grpclib on a connection that is already open.

The agent opens the connection and reads from it. gRPC checks therefore share the resolver, the TLS
settings and the error messages of other checks, and the size of an answer is bounded.
"""

import asyncio

from grpclib.client import Channel
from grpclib.exceptions import GRPCError, StreamTerminatedError
from grpclib.health.v1.health_grpc import HealthStub
from grpclib.health.v1.health_pb2 import HealthCheckRequest, HealthCheckResponse
lazy from grpclib.protocol import H2Protocol

from agent.check_runners.grpc_check import RpcError
from gossip.system.sockets import write_if_open

__all__ = ["call"]

MAX_ANSWER = 64 * 1024
"""Maximum bytes to read from a server, including HTTP/2 frames and headers."""
_STATUSES: dict[int, str] = {
    number: name for name, number in HealthCheckResponse.ServingStatus.items()
}


class _Output(asyncio.Transport):
    """The transport that grpclib writes to. grpclib also writes after a reset.

    No socket is offered, because grpclib would set an option on it even if it is closed.
    """

    def __init__(self, writer: asyncio.StreamWriter) -> None:
        super().__init__()
        self._writer = writer

    def write(self, data: bytes | bytearray | memoryview) -> None:
        write_if_open(self._writer, bytes(data))

    def is_closing(self) -> bool:
        return self._writer.is_closing()

    def close(self) -> None:
        self._writer.transport.close()


class _OpenChannel(Channel):
    """A channel that writes to an open connection. The caller feeds `protocol` what it reads."""

    def __init__(self, host: str, port: int, writer: asyncio.StreamWriter) -> None:
        super().__init__(host, port, ssl=writer.get_extra_info("sslcontext"))
        self.protocol = self._protocol_factory()
        self._open_transport = _Output(writer)

    async def _create_connection(self) -> H2Protocol:
        self.protocol.connection_made(self._open_transport)
        return self.protocol


async def call(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, host: str, port: int, service: str
) -> str:
    """Return the serving status of a service, and close the connection. Raise `RpcError`.

    `host` and `port` are sent as the authority. An empty `service` means the whole server.
    """
    channel = _OpenChannel(host, port, writer)
    # grpclib cancels the calling task when a stream breaks, so the call needs a task of its own.
    asking = asyncio.create_task(HealthStub(channel).Check(HealthCheckRequest(service=service)))
    feeding = asyncio.create_task(_feed(reader, channel.protocol))
    try:
        await asyncio.wait((asking, feeding), return_when=asyncio.FIRST_COMPLETED)
        if not asking.done():
            feeding.result()
            await asyncio.wait((asking,))
        status = asking.result().status
    except RpcError:
        raise
    except GRPCError as error:
        code = error.status.name.title().replace("_", "").replace("Cancelled", "Canceled")
        raise RpcError(code, error.message or "") from None
    except (StreamTerminatedError, OSError) as error:
        raise RpcError("Unavailable", f"connection closed: {error}") from None
    except Exception as error:  # noqa: BLE001 - grpclib has no common type for malformed answers
        raise RpcError("Internal", f"malformed answer ({type(error).__name__})") from None
    finally:
        writer.transport.abort()
        asking.cancel()
        feeding.cancel()
        channel.close()
        await asyncio.gather(asking, feeding, return_exceptions=True)
    return _STATUSES.get(status, str(status))


async def _feed(reader: asyncio.StreamReader, protocol: H2Protocol) -> None:
    """Pass the server's bytes to grpclib until the connection ends."""
    total = 0
    while data := await reader.read(MAX_ANSWER):
        total += len(data)
        if total > MAX_ANSWER:
            raise RpcError("ResourceExhausted", f"the answer exceeds {MAX_ANSWER} bytes")
        protocol.data_received(data)
        await asyncio.sleep(0)  # let the call take a complete answer before the connection ends
    protocol.connection_lost(None)
