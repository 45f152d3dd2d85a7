"""Gives the event loop's name lookups threads of their own.

A lookup blocks its thread while name servers are silent. Both event loops let that delay other work:

* asyncio looks up in the default executor, which script handlers and file I/O need too.
* uvloop runs two lookups at a time in libuv's pool, and waits for them when it closes. Its
  `sock_connect` queues there even for an IP address. libuv aborts the process if it cannot start the
  pool's threads.

uvloop's `create_connection`, `create_server` and `create_datagram_endpoint` still use that pool for
a name or for an address with a zone. Pass them a socket or a plain IP address.
"""

import contextlib
lazy import asyncio
lazy from collections.abc import Iterator

from agent.net.names import Names

__all__ = ["own_lookups"]


@contextlib.contextmanager
def own_lookups(loop: asyncio.AbstractEventLoop) -> Iterator[None]:
    """Replace the lookup methods of a loop of any class, and release their threads on exit."""
    with contextlib.closing(Names()) as names:
        loop.getaddrinfo = names.getaddrinfo  # type: ignore[method-assign]
        loop.getnameinfo = names.getnameinfo  # type: ignore[method-assign]
        yield
