"""The HTTP check: 2xx is passing, 429 is a warning, and anything else is critical.

Redirects are followed as in Go's client. To keep secrets from leaking, the configured headers, body
and password go only to the original host, and never from https to http. Connections are not reused,
so each run tests that the server accepts new ones. Every request of a run, on whatever host, is marked
as a check's and names its registrant: any address or redirect may lead back to this agent.
"""

import asyncio
from dataclasses import replace
from urllib.parse import urljoin, urlsplit

from agent.check_runners.periodic import Result
from agent.durations import format_duration
from agent.model.entries import Status
from agent.model.registrant import HEADER, Registrant
from agent.net.dial import ClientTls, DialError, lookup_remark
from agent.net.http_client import AnswerError, Request, send
from agent.process.captured import MAX_OUTPUT, Tail, both_ends
from agent.secrets.in_urls import hide, shown_url, url_secrets
lazy from agent.model.definitions import CheckDefinition
lazy from agent.net.dial import Dialer
lazy from agent.net.http_client import Response

__all__ = ["ask"]

MAX_BODY = 1024 * 1024
"""Maximum bytes of a response body to read."""
MAX_REDIRECTS = 10
_REDIRECTS = {301, 302, 303, 307, 308}
_SCHEMES = {"http", "https"}
_HEADERS = {"User-Agent": "Consul Health Check", "Accept": "text/plain, text/*, */*"}


async def ask(check: CheckDefinition, within: float, dialer: Dialer) -> Result:
    """Run the check once. `within` is the timeout in seconds, including redirects and the body."""
    asked = f'{check.method.capitalize()} "{shown_url(check.url)}"'
    request = _request(check)
    found = _Found(check)
    try:
        async with asyncio.timeout(within):
            for _ in range(MAX_REDIRECTS + 1):
                async with send(
                    dialer, _marked(request, check.registrant or Registrant())
                ) as response:
                    target = _redirect(request, response) if check.follow_redirects else None
                    if target is None:
                        await found.read(response)
                        return found.result()
                    request = target
            reason = f"stopped after {MAX_REDIRECTS} redirects"
    except TimeoutError as error:
        if found.status is not None:  # the status decides, even if the body is slow
            return found.result()
        reason = f"no answer within {format_duration(within)}{lookup_remark(error)}"
    except (DialError, AnswerError) as error:
        reason = str(error)
    return Result(Status.CRITICAL, f"{asked}: {reason}")


class _Found:
    """The part of a response received so far."""

    def __init__(self, check: CheckDefinition) -> None:
        self._check = check
        self._secrets = tuple(url_secrets(check.url))
        self._tail = Tail(self._secrets)
        self._reason = ""
        self.status: int | None = None

    async def read(self, response: Response) -> None:
        """Store the status and the tail of the body, reading up to `MAX_BODY` bytes."""
        self.status, self._reason = response.status, response.reason
        async for piece in response.body():
            self._tail.add(piece)
            if self._tail.total >= MAX_BODY:
                return

    def result(self) -> Result:
        """Convert the response to a check result."""
        shown = f"{self.status} {hide(self._reason, self._secrets)}".rstrip()
        asked = f"HTTP {self._check.method} {shown_url(self._check.url)}"
        lead, tail = f"{asked}: {shown} Output: ", self._tail
        excerpt = both_ends(lead + tail.with_start()) if tail.total > MAX_OUTPUT else ""
        return Result(_status_of(self.status or 0), lead + tail.text(), excerpt)


def _request(check: CheckDefinition) -> Request:
    headers = [*check.headers.items(), *((name, [value]) for name, value in _HEADERS.items())]
    given = {name.lower(): (name, values) for name, values in reversed(headers)}
    return Request(
        check.url,
        check.method,
        [(name, value) for name, values in given.values() for value in values],
        check.body.encode(),
        ClientTls(verify=not check.skip_verify, name=check.tls_server_name),
    )


def _marked(request: Request, registrant: Registrant) -> Request:
    kept = [pair for pair in request.headers if not _may_evade_mark(*pair, request)]
    return replace(request, headers=[(HEADER, registrant.text), *kept])


def _may_evade_mark(name: str, value: str, request: Request) -> bool:
    if name.lower() != "connection":
        return name.lower() == HEADER.lower()
    # A proxy drops the headers named here. On a kept connection, a body passes for a second request.
    return HEADER.lower() in value.lower() or bool(request.body)


def _redirect(request: Request, response: Response) -> Request | None:
    """Return the redirected request, or None if the response is final."""
    if response.status not in _REDIRECTS or not response.location:
        return None
    try:
        url = urljoin(request.url, response.location)
        old, new = urlsplit(request.url), urlsplit(url)
        is_absolute = bool(urlsplit(response.location).scheme)
        if new.scheme not in _SCHEMES or not new.hostname or new.port == 0:
            return None
    except ValueError:
        return None
    method, body = request.method, request.body
    if response.status < 307 and method not in {"GET", "HEAD"}:  # as browsers and Go do
        method, body = "GET", b""
    if new.hostname == old.hostname and (old.scheme, new.scheme) != ("https", "http"):
        user = old.netloc.rpartition("@")[0]
        if user and "@" not in new.netloc:
            url = new._replace(netloc=f"{user}@{new.netloc}").geturl()
        headers = request.headers
        if is_absolute:  # as in Go, the server's choice of a host replaces the configured one
            headers = [(name, value) for name, value in headers if name.lower() != "host"]
        return Request(url, method, headers, body, request.tls)
    if body:
        return None
    return Request(url, method, tuple(_HEADERS.items()), b"", ClientTls(verify=request.tls.verify))


def _status_of(code: int) -> Status:
    if 200 <= code < 300:
        return Status.PASSING
    return Status.WARNING if code == 429 else Status.CRITICAL
