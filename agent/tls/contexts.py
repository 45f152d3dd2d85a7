"""Certificates of an agent: read from their files, judged, and made into contexts for connections.

Files are read when the agent starts and at each reload. What OpenSSL cannot load is an error, and then
nothing changes. A certificate that loads and that others will refuse (expired, signed by another CA, made
for another name) is logged as an error instead: gossip and checks work without it, and an agent that does
not start after a reboot would help nobody.
"""

from __future__ import annotations

import asyncio
import datetime as dt
import logging
import ssl
import stat
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from agent.tls.settings import server_name
from gossip.errors import ConfigError

if TYPE_CHECKING:
    from collections.abc import Iterator

    from agent.config.schema import AgentConfig
    from agent.tls.settings import TlsSettings

__all__ = ["Tls", "load_tls"]

log = logging.getLogger(__name__)

SOON = dt.timedelta(days=30)
"""A certificate that expires within this time is warned about."""
EXPIRY_CHECK_INTERVAL = 24 * 3600.0
"""Seconds between two looks at the dates of certificates in use."""
MAX_FILE = 1024 * 1024
"""Bytes; the certificates of all public CAs together have a quarter of this."""
MAX_FLIGHTS = 10
"""Of a handshake with ourselves, which takes three."""


@dataclass(frozen=True, slots=True)
class Tls:
    """The certificates of an agent, as they were last read.

    Attributes:
        incoming: for connections to our server port; None takes no TLS.
        outgoing: for ours to other servers; None connects without TLS.
        settings: that they were read with.
        domain: part of the names of servers.
        ends: of validity, by the file that it was read from.
        doubt: why others will refuse our certificate; empty when they will not.
        key_is_public: whether every user of this machine may read our private key.
    """

    incoming: ssl.SSLContext | None
    outgoing: ssl.SSLContext | None
    settings: TlsSettings
    domain: str
    ends: dict[str, dt.datetime]
    doubt: str
    key_is_public: bool

    @property
    def proves_servers(self) -> bool:
        """Whether a connection of ours that stands leads to a server of the datacenter asked for."""
        return self.outgoing is not None and self.outgoing.check_hostname

    @property
    def checked_with(self) -> str:
        """Where the CAs are."""
        return self.settings.ca_file or self.settings.ca_path

    def remarks(self, now: dt.datetime) -> Iterator[tuple[int, str]]:
        """What is wrong with the certificates or soon will be, with the level for the log."""
        if self.doubt:
            yield logging.ERROR, f"agents that verify certificates refuse {self.doubt}"
        if self.key_is_public:
            yield logging.WARNING, f"every user may read the private key {self.settings.key_file}"
        for path, end in self.ends.items():
            if end <= now:
                yield logging.ERROR, f"{path} has expired on {end:%Y-%m-%d}: renew it and reload"
            elif end <= now + SOON:
                days = (end - now).days
                yield logging.WARNING, f"{path} expires on {end:%Y-%m-%d}, in {days} days"

    async def watch(self) -> None:
        """Write the remarks to the log, now and once a day."""
        while True:
            for level, text in self.remarks(dt.datetime.now(dt.UTC)):
                log.log(level, "tls: %s", text)
            await asyncio.sleep(EXPIRY_CHECK_INTERVAL)


def load_tls(config: AgentConfig) -> Tls:
    """Read the certificates that a configuration names. It blocks.

    Raises:
        ConfigError: one cannot be used; the text names the file and the reason.
    """
    settings = config.tls
    authorities = list(_authorities(settings))
    outgoing = incoming = None
    if settings.calls:
        outgoing = _context(ssl.PROTOCOL_TLS_CLIENT, settings, authorities)
        outgoing.check_hostname = settings.verify_server_hostname
    ends, doubt, key_is_public = {}, "", False
    if authorities:
        # Of several CAs, as there are while one replaces another, the last one to expire counts.
        ends[settings.ca_file or settings.ca_path] = max(_end(*one) for one in authorities)
    if settings.cert_file:
        incoming = _context(ssl.PROTOCOL_TLS_SERVER, settings, authorities)
        if settings.verify_incoming:
            incoming.verify_mode = ssl.CERT_REQUIRED
        path = Path(settings.cert_file)
        ends[settings.cert_file] = _end(path, _read(path))
        if authorities and min(ends.values()) > dt.datetime.now(dt.UTC):
            doubt = _doubt(config, authorities)
        key_is_public = bool(Path(settings.key_file).stat().st_mode & stat.S_IROTH)
    log.info(
        "certificates read verify_incoming=%s verify_outgoing=%s verify_server_hostname=%s",
        settings.verify_incoming,
        settings.calls,
        settings.verify_server_hostname,
    )
    return Tls(incoming, outgoing, settings, config.domain, ends, doubt, key_is_public)


def _authorities(settings: TlsSettings) -> Iterator[tuple[Path, str]]:
    """The files with CAs, and what they hold."""
    if settings.ca_file:
        path = Path(settings.ca_file)
        yield path, _read(path)
    elif settings.ca_path:
        folder = Path(settings.ca_path)
        try:
            files = sorted(path for path in folder.iterdir() if path.is_file())
        except OSError as error:
            raise ConfigError(f"cannot read ca_path {folder}: {error.strerror or error}") from None
        if not files:
            raise ConfigError(f"ca_path {folder} has no files")
        yield from ((path, _read(path)) for path in files)


def _read(path: Path) -> str:
    try:
        with path.open("rb") as file:
            data = file.read(MAX_FILE + 1)
    except OSError as error:
        raise ConfigError(f"cannot read {path}: {error.strerror or error}") from None
    if len(data) > MAX_FILE:
        raise ConfigError(f"{path} exceeds the limit of {MAX_FILE} bytes")
    return data.decode("ascii", "replace")


def _context(
    protocol: ssl._SSLMethod, settings: TlsSettings, authorities: list[tuple[Path, str]]
) -> ssl.SSLContext:
    """One side of a connection, with our certificate if there is one."""
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.hostname_checks_common_name = False  # as in Go
    context.options |= ssl.OP_NO_RENEGOTIATION  # each costs a handshake, which no limit counts
    for path, text in authorities:
        try:
            context.load_verify_locations(cadata=text)
        except (ssl.SSLError, ValueError):
            raise ConfigError(f"{path} has no certificate in PEM form") from None
    if settings.cert_file:
        _load_pair(context, settings.cert_file, settings.key_file)
    return context


def _load_pair(context: ssl.SSLContext, certificate: str, key: str) -> None:
    if "-----BEGIN CERTIFICATE-----" not in _read(Path(certificate)):
        raise ConfigError(f"{certificate} has no certificate in PEM form")
    _read(Path(key))  # for an error that names the file
    try:
        # Without a password OpenSSL would ask the terminal for one.
        context.load_cert_chain(certificate, key, password="")
    except (ssl.SSLError, OSError) as error:
        if getattr(error, "reason", "") == "KEY_VALUES_MISMATCH":
            raise ConfigError(f"{key} is not the key of {certificate}") from None
        raise ConfigError(f"{certificate} or {key} is damaged, or the key has a password") from None


def _end(path: Path, text: str) -> dt.datetime:
    """When the first certificate of a file expires."""
    from cryptography import x509  # noqa: PLC0415 - agents without TLS save the memory and the time

    try:
        return x509.load_pem_x509_certificate(text.encode()).not_valid_after_utc
    except ValueError:
        raise ConfigError(f"{path} has no certificate in PEM form") from None


def _doubt(config: AgentConfig, authorities: list[tuple[Path, str]]) -> str:
    """Why others will refuse our certificate, found by connecting to ourselves in memory.

    So the judge is OpenSSL, with the rules that it applies to real connections.
    """
    settings = config.tls
    server = _context(ssl.PROTOCOL_TLS_SERVER, settings, authorities)
    client = _context(ssl.PROTOCOL_TLS_CLIENT, settings, authorities)
    name = server_name(config.datacenter, config.domain)
    if not config.server:  # it is shown to servers only, which look at the signature
        server.verify_mode = ssl.CERT_REQUIRED
        client.check_hostname, client.verify_mode = False, ssl.CERT_NONE
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    try:
        ends = [
            client.wrap_bio(back, there, server_hostname=name),
            server.wrap_bio(there, back, server_side=True),
        ]
        for _ in range(MAX_FLIGHTS):
            ends = [end for end in ends if not _shakes_hands(end)]
    except ssl.SSLCertVerificationError as error:
        return f"{settings.cert_file}: {error.verify_message.rstrip('.')}"
    except (ssl.SSLError, ValueError) as error:  # ValueError: a name that no host can have
        return f"{settings.cert_file}: {getattr(error, 'reason', '') or error}"
    return ""


def _shakes_hands(end: ssl.SSLObject) -> bool:
    """Take the next step of a handshake; True when it is complete."""
    try:
        end.do_handshake()
    except ssl.SSLWantReadError:
        return False
    return True
