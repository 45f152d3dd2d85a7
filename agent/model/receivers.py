"""The receivers of notifications, as the setting ``notify`` defines them."""

import re
from dataclasses import dataclass, field
from enum import StrEnum
from urllib.parse import urlsplit

from agent.model.watches import is_header, is_url
from gossip.errors import ConfigError
lazy from agent.decode import Body

__all__ = ["ALERTS_PATH", "NOT_HTTP", "Format", "Receiver", "receiver_definition"]

ALERTS_PATH = "/api/v2/alerts"
NOT_HTTP = "the URL is not an http:// or https:// URL"
_OWN_HEADERS = frozenset({"connection", "content-length", "transfer-encoding"})
_OWN_LABELS = frozenset({"id", "kind", "member", "pool"})
"""Labels that tell alerts apart."""


class Format(StrEnum):
    """What a receiver takes."""

    JSON = "json"
    ALERTMANAGER = "alertmanager"
    APPRISE = "apprise"


@dataclass(frozen=True, slots=True)
class Receiver:
    """Where notifications go. The `headers`, and all of `url` but its `host`, are secrets."""

    url: str = field(repr=False)
    format: Format = Format.JSON
    headers: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    ca_file: str = ""
    labels: tuple[tuple[str, str], ...] = ()

    @property
    def scheme(self) -> str:
        """The URL's scheme, in lower case."""
        return self.url.partition("://")[0].lower()

    @property
    def host(self) -> str:
        """The receiver's name in all output: its host, and the port if the URL has one.

        For Apprise it is only the scheme, because many services put a token in the host's place.
        """
        if self.format is Format.APPRISE:
            return f"{self.scheme}://"
        return urlsplit(self.url).netloc.rpartition("@")[2]


def receiver_definition(body: Body) -> Receiver:
    """Parse a receiver, or raise `GossipError`. An error quotes no value."""
    url = body.text("url").strip()
    form = _format(url, body.text("format").strip().lower())
    if form is Format.ALERTMANAGER and not (parts := urlsplit(url)).path.endswith(ALERTS_PATH):
        url = parts._replace(path=parts.path.rstrip("/") + ALERTS_PATH).geturl()
    receiver = Receiver(url, form, _headers(body), body.text("ca_file"), _labels(body))
    if receiver.labels and form is not Format.ALERTMANAGER:
        raise ConfigError("labels need the format alertmanager")
    if form is Format.APPRISE and (receiver.headers or receiver.ca_file):
        raise ConfigError("headers and ca_file need an http:// or https:// URL")
    return receiver


def _format(url: str, name: str) -> Format:
    if name and name not in tuple(Format):
        raise ConfigError("the format is not json or alertmanager, nor apprise")
    if is_url(url):
        return Format(name or Format.JSON)
    if name in {"", Format.APPRISE} and re.match(r"(?i)(?!https?:)[a-z0-9]+://", url):
        return Format.APPRISE
    raise ConfigError(NOT_HTTP if url else "the URL is missing")


def _headers(body: Body) -> tuple[tuple[str, str], ...]:
    headers = tuple((name, value.strip()) for name, value in body.mapping("headers").items())
    for name, value in headers:
        if not is_header(name, value):
            raise ConfigError("a header has a character that HTTP does not allow")
        if name.lower() in _OWN_HEADERS:
            raise ConfigError(f"the header {name} is set by the agent")
    return headers


def _labels(body: Body) -> tuple[tuple[str, str], ...]:
    labels = body.mapping("labels")
    for name in labels:
        if not (name.isascii() and name.isidentifier()):
            raise ConfigError(
                "a label's name must be letters, digits and _, and start with no digit"
            )
        if name in _OWN_LABELS:
            raise ConfigError(f"the label {name} is set by the agent")
    return tuple(labels.items())
