"""Ends a stream whose ACL token has been destroyed, or has lost the right to it.

Only an answer about the token ends the stream. A failed lookup does not: the log and the receipts
of an event are most needed during an outage, and a new stream would not replay them.
"""

import asyncio
import logging
from contextlib import aclosing
lazy from collections.abc import AsyncGenerator

from agent.acl.own_tokens import Lease
from agent.acl.rights import UnknownTokenError
from agent.http.endpoint import Forwards
from gossip.errors import GossipError
from gossip.system.tasks import Tasks
lazy from agent.http.endpoint import Call, Route

__all__ = ["until_revoked"]

log = logging.getLogger(__name__)

RECHECK_INTERVAL = 2.0
"""Seconds between two checks. A check per line would make the log wait for each lookup."""


async def until_revoked(
    route: Route, call: Call, lines: AsyncGenerator[str]
) -> AsyncGenerator[str]:
    """Pass lines on while the token allows the request. A silent stream ends too."""
    lease = Lease()
    watcher = Tasks(log).spawn(_watch(route, call, lease))
    try:
        async with aclosing(lease.stream(lines)) as leased:
            async for line in leased:
                yield line
                del line  # the next one may be long in coming
    finally:
        watcher.cancel()


async def _watch(route: Route, call: Call, lease: Lease) -> None:
    while True:
        await asyncio.sleep(RECHECK_INTERVAL)
        try:
            is_revoked = await _is_revoked(route, call)
        except Exception:
            lease.revoke()  # or the stream could outlast its token
            raise
        if is_revoked:
            lease.revoke()
            return


async def _is_revoked(route: Route, call: Call) -> bool:
    try:
        rights = await call.agent.acl.rights(call.token, local=route.forwards is Forwards.NEVER)
    except UnknownTokenError:
        return True
    except GossipError:
        return False
    needs = await route.access.needs(call, rights) if route.access.needs else ()
    return not all(map(rights.grants, needs))
