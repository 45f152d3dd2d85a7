"""The TCP check: connects, optionally completes a TLS handshake, and closes."""

import asyncio

from agent.check_runners.periodic import Result
from agent.durations import format_duration
from agent.model.entries import Status
from agent.net.dial import DialError, lookup_remark
lazy from agent.net.dial import ClientTls, Dialer

__all__ = ["connect"]


async def connect(
    target: str, within: float, dialer: Dialer, tls: ClientTls | None = None
) -> Result:
    """Connect once to ``host:port``. An IPv6 address needs brackets.

    `within` is the timeout in seconds for the lookup and all connection attempts together.
    """
    host, _, port = target.rpartition(":")
    try:
        async with asyncio.timeout(within):
            _, writer = await dialer.connect(host.strip("[]"), int(port), tls)
    except TimeoutError as error:
        reason = f"no connection within {format_duration(within)}{lookup_remark(error)}"
        return Result(Status.CRITICAL, f"dial tcp {target}: {reason}")
    except DialError as error:
        return Result(Status.CRITICAL, str(error))
    writer.transport.abort()  # nothing was sent, so skip the orderly shutdown
    return Result(Status.PASSING, f"TCP connect {target}: Success")
