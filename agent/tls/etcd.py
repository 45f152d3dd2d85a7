"""The certificates for connections to etcd, and the rules for replacing them."""

import asyncio
import datetime as dt
from contextlib import suppress
from dataclasses import dataclass
lazy import ssl
lazy from collections.abc import Iterator

from agent.config.blocks import TlsSettings
from agent.net.tls import client_context, order_problem
from agent.tls.contexts import expiry_times, file_remarks, log_daily, log_remarks, read_authorities
from gossip.errors import ConfigError
lazy from agent.config.etcd import EtcdSettings

__all__ = ["EtcdCertificates", "EtcdTls"]

_TOPIC = "store"
_KEEPS = "the server keeps its previous certificates for etcd"


@dataclass(frozen=True, slots=True)
class EtcdTls:
    """The loaded files. `ends` has their expiry times, by path."""

    context: ssl.SSLContext
    settings: "EtcdSettings"
    ends: dict[str, dt.datetime]

    @property
    def expired(self) -> list[str]:
        """The paths of the files that have expired."""
        return [path for path, end in self.ends.items() if end <= dt.datetime.now(dt.UTC)]


class EtcdCertificates:
    """Keeps the certificates for new requests. A reload calls `read`, and later `use`.

    Raises:
        ConfigError: a file is unusable.
    """

    def __init__(self, settings: EtcdSettings) -> None:
        self.current = _load(settings)

    async def read(self, settings: EtcdSettings) -> EtcdTls:
        """Load the files. Raise `ConfigError` if they cannot replace those in use."""
        try:
            loaded = await asyncio.to_thread(_load, settings)
        except ConfigError as error:
            raise ConfigError(f"{error}; {_KEEPS}") from None
        if loaded.expired and not self.current.expired:
            raise ConfigError(f"{loaded.expired[0]} has expired; {_KEEPS}")
        return loaded

    def use(self, loaded: EtcdTls) -> None:
        """Switch to the result of `read`, and log if it expires soon."""
        self.current = loaded
        log_remarks(_TOPIC, self._remarks)

    async def watch(self) -> None:
        """Log the files that expire soon, now and once a day."""
        await log_daily(_TOPIC, self._remarks)

    def _remarks(self, now: dt.datetime) -> Iterator[tuple[int, str]]:
        return file_remarks(self.current.ends, "", now)


def _load(settings: EtcdSettings) -> EtcdTls:
    key = "store_ca_file"
    try:
        context = client_context(settings.ca_file)
        key = "store_cert_file or store_key_file"
        if settings.cert_file:
            context.load_cert_chain(settings.cert_file, settings.key_file or None, password="")
    except OSError as error:
        problem = order_problem(settings.cert_file) or f"{key} cannot be loaded: {error}"
        raise ConfigError(problem) from None
    ends: dict[str, dt.datetime] = {}
    for file in (TlsSettings(ca_file=settings.ca_file), TlsSettings(cert_file=settings.cert_file)):
        # OpenSSL accepts more formats than we can date. Such a file works, without a warning.
        with suppress(ConfigError):
            ends |= expiry_times(file, read_authorities(file).files)
    return EtcdTls(context, settings, ends)
