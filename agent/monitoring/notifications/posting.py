"""Sends one request to a receiver.

Errors name no more of the URL than its host and port, and never quote the answer, which may repeat
the URL. Redirects are not followed.
"""

from __future__ import annotations

import asyncio
import json
import time
from contextlib import closing
from typing import TYPE_CHECKING

from agent.model.receivers import Format
from agent.monitoring.notifications.bodies import trial_alert, trial_message
from agent.net.dial import Dialer, DialError
from agent.net.http_client import AnswerError, Request, send
from agent.net.names import Names
from gossip.errors import GossipError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from agent.config.schema import AgentConfig
    from agent.model.receivers import Receiver

__all__ = ["PostError", "RejectedError", "post", "send_tests"]

TIMEOUT = 10.0
"""Seconds for one request."""
_REJECTIONS = frozenset({400, 413, 422})


class PostError(GossipError):
    """The receiver did not take the request."""


class RejectedError(PostError):
    """The receiver objects to this body, so sending it again would not help."""


async def post(
    dialer: Dialer,
    receiver: Receiver,
    body: object,
    connected: Callable[[], Awaitable[None]] | None = None,
) -> None:
    """Send JSON, unless `connected` raises first. Raise `PostError` unless the answer is 2xx."""
    # A name may be invalid UTF-8, for which strict parsers would refuse the whole body.
    data = json.dumps(body, ensure_ascii=False).encode("utf-8", "replace")
    request = Request(receiver.url, "POST", [("Content-Type", "application/json")], data)
    try:
        async with asyncio.timeout(TIMEOUT), send(dialer, request, connected) as response:
            status = response.status
    except TimeoutError:
        raise PostError(f"no answer within {TIMEOUT:g}s") from None
    except (DialError, AnswerError) as error:
        raise PostError(str(error)) from None
    if not 200 <= status < 300:
        raise (RejectedError if status in _REJECTIONS else PostError)(f"HTTP {status}")


async def send_tests(config: AgentConfig) -> list[str]:
    """Send a test message to each receiver, once. Return their errors; empty for a success."""

    async def send_test(receiver: Receiver) -> str:
        now, takes_alerts = time.time(), receiver.format is Format.ALERTMANAGER
        body = [trial_alert(config, now)] if takes_alerts else trial_message(config, now)
        try:
            await post(dialer, receiver, body)
        except PostError as error:
            return str(error)
        return ""

    with closing(Names()) as names:
        dialer = Dialer(names)
        return await asyncio.gather(*map(send_test, config.notify))
