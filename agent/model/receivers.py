"""The receivers of notifications, as the setting ``notify`` defines them."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import StrEnum
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from agent.model.watches import is_url
from gossip.errors import ConfigError

if TYPE_CHECKING:
    from agent.decode import Body

__all__ = ["MAX_RECEIVERS", "Format", "Receiver", "receiver_definition"]

MAX_RECEIVERS = 8
ALERTS_PATH = "/api/v2/alerts"


class Format(StrEnum):
    """What a receiver takes."""

    JSON = "json"
    ALERTMANAGER = "alertmanager"


@dataclass(frozen=True, slots=True)
class Receiver:
    """Where notifications are posted. All of `url` but its host and port is a secret."""

    url: str = field(repr=False)
    format: Format = Format.JSON

    @property
    def host(self) -> str:
        """The receiver's name in all output: its host, and the port if the URL has one."""
        return urlsplit(self.url).netloc.rpartition("@")[2]


def receiver_definition(body: Body) -> Receiver:
    """Parse a receiver, or raise `GossipError`. An error quotes no value."""
    url, name = body.text("url").strip(), body.text("format") or Format.JSON
    if not is_url(url):
        raise ConfigError("the URL is missing, or is not an http:// or https:// URL")
    if name not in tuple(Format):
        raise ConfigError(f"the format is not {' or '.join(Format)}")
    parts = urlsplit(url)
    if name == Format.ALERTMANAGER and not parts.path.endswith(ALERTS_PATH):
        url = parts._replace(path=parts.path.rstrip("/") + ALERTS_PATH).geturl()
    return Receiver(url, Format(name))
