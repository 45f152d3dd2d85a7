"""What happens to a write when its client hangs up.

The rule: a hang-up never cancels a write. The dispatcher runs each write in a task of its own, so a
handler may await between an effect and the record of it, and needs no shield. For example, a fire sends
its event, waits for the disk, and only then counts the event in the history.

Some waits can last minutes, and are of no use without the client. A handler passes such a wait to
`until_hangup`. That is safe only where nothing is half done:

    before any effect       a fire with receipts waits for the agent's first join
    after the last record   a fire collects its receipts
    at another agent        a fire was forwarded; the other agent applies this same rule

A revoked token and a stop of the listener end these waits in the same way as a hang-up.
"""

import asyncio
from functools import partial
lazy from collections.abc import Awaitable, Callable

lazy from agent.http.endpoint import Call

__all__ = ["at_hangup", "note_hangup", "until_hangup"]


def note_hangup(call: Call) -> None:
    """Note that nobody waits for the answer any more. Idempotent."""
    call.has_hung_up = True
    callback = call.on_hangup
    call.on_hangup = None
    if callback is not None:
        callback()


def at_hangup(call: Call, callback: Callable[[], object]) -> None:
    """Call `callback` when the client hangs up, or now if it has. A request has one such callback."""
    if call.has_hung_up:
        callback()
    else:
        call.on_hangup = callback


async def until_hangup[T](call: Call, wait: Awaitable[T], *, at_least: float = 0.0) -> T:
    """Return the result of `wait`, unless the client hangs up first.

    Args:
        call: a write.
        wait: is cancelled at the hang-up.
        at_least: the seconds from now for which `wait` continues even without a client.

    Raises:
        ConnectionResetError: the client has hung up. The dispatcher drops this error.
    """
    earliest_end = asyncio.get_running_loop().time() + at_least
    timeout = asyncio.timeout(None)
    try:
        async with timeout:
            at_hangup(call, partial(timeout.reschedule, earliest_end))
            return await wait
    except TimeoutError:
        if not timeout.expired():
            raise
        raise ConnectionResetError("the client has hung up") from None
    finally:
        call.on_hangup = None
