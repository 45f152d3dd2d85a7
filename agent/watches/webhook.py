"""HTTP handlers: receive the result as a request body and its index in ``X-Consul-Index``.

Redirects are not followed, because the body and headers are meant for the configured server only.
"""

import asyncio
import logging
from urllib.parse import urlsplit

from agent.durations import format_duration
from agent.logs.lines import Value
from agent.model.registrant import HEADER, Registrant
from agent.net.dial import ClientTls, DialError
from agent.net.http_client import AnswerError, Request, send
from agent.process.captured import Tail
from agent.secrets.in_urls import url_secrets
from agent.watches.progress import MISSED_HEADER
from gossip.handlers.outcomes import HANDLED, failure
from gossip.handlers.runner import NotStartedError
lazy from agent.model.watches import HttpHandler
lazy from agent.net.dial import Dialer
lazy from agent.watches.progress import News
lazy from gossip.handlers.event_reader import Begin
lazy from gossip.wire.receipt import Receipt

__all__ = ["call_handler"]

log = logging.getLogger(__name__)

MAX_BODY = 1024 * 1024
"""Maximum bytes of a response body to read."""


async def call_handler(dialer: Dialer, handler: HttpHandler, news: News, begin: Begin) -> Receipt:
    """Send the result, log the response, and return the outcome. Only 2xx is a success.

    Raises:
        NotStartedError: the request was not sent.
    """
    where = Value(urlsplit(handler.url).hostname)  # the rest of a URL may hold secrets
    is_sent = False

    async def before() -> None:
        nonlocal is_sent
        await begin()
        is_sent = True

    try:
        async with asyncio.timeout(handler.timeout):
            status, output = await _send(dialer, handler, news, before)
    except TimeoutError:
        lacking = "answer" if is_sent else "connection"
        reason = detail = f"no {lacking} within {format_duration(handler.timeout)}"
    except DialError as error:  # a receipt leaves this machine, and names no part of the URL
        reason, detail = "no connection", str(error)
    except AnswerError as error:
        reason = detail = str(error)
    else:
        if 200 <= status < 300:
            log.debug("watch handler said host=%s output=%s", where, Value(output))
            return HANDLED
        log.error("watch handler failed host=%s status=%d output=%s", where, status, Value(output))
        return failure(f"HTTP {status}")
    log.error("watch handler not reached host=%s error=%s", where, Value(detail))
    if not is_sent:
        raise NotStartedError(reason)
    return failure(reason)


async def _send(dialer: Dialer, handler: HttpHandler, news: News, before: Begin) -> tuple[int, str]:
    headers = [("Content-Type", "application/json"), ("X-Consul-Index", str(news.index))]
    headers.append((HEADER, Registrant().text))  # the URL may lead to an agent's gossip keys
    if news.missed is not None:
        headers.append((MISSED_HEADER, str(news.missed)))
    own = {name.lower() for name, _ in handler.headers}
    request = Request(
        handler.url,
        handler.method,
        [*(line for line in headers if line[0].lower() not in own), *handler.headers],
        news.data,
        ClientTls(verify=not handler.skip_verify),
    )
    async with send(dialer, request, before) as response:
        output = Tail(url_secrets(handler.url))
        async for piece in response.body():
            output.add(piece)
            if output.total >= MAX_BODY:
                break
        return response.status, output.captured()
