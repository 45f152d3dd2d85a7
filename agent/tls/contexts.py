"""Loads and checks the agent's certificates, and builds TLS contexts from them.

Files are read at startup and on each reload. If OpenSSL cannot load one, loading fails and nothing
changes. A certificate that peers will reject (expired, wrong CA, wrong name) is only logged as an
error. Gossip and checks work without it, so it should not keep the agent from starting.
"""

import asyncio
import datetime as dt
import logging
import ssl
import stat
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple
lazy from collections.abc import Callable, Iterator

lazy from cryptography import x509

from agent.net.tls import ca_expiry, make_context, order_problem, split_pem
from agent.tls.verification import server_name
from gossip.errors import ConfigError
from gossip.system.paths import is_file
lazy from agent.config.blocks import HttpsSettings, TlsSettings
lazy from agent.config.schema import AgentConfig

__all__ = [
    "Authorities",
    "Tls",
    "expiry_remarks",
    "expiry_times",
    "file_remarks",
    "is_public",
    "load_tls",
    "log_daily",
    "log_remarks",
    "new_context",
    "read_authorities",
    "read_pem",
    "skipped_remarks",
]

log = logging.getLogger(__name__)

SOON = dt.timedelta(days=30)
"""Warn about certificates that expire within this time."""
EXPIRY_CHECK_INTERVAL = 24 * 3600.0
"""Seconds between expiry checks."""
MAX_FILE = 1024 * 1024
"""Maximum file size in bytes, about four times the bundle of all public CAs."""
MAX_FLIGHTS = 10
"""Limit on the rounds of the in-memory handshake, which needs three."""


class Authorities(NamedTuple):
    """The path and text of each CA file, and why other files of ``ca_path`` were skipped."""

    files: list[tuple[Path, str]]
    skipped: list[str]


@dataclass(frozen=True, slots=True)
class Tls:
    """The agent's loaded certificates.

    Attributes:
        incoming: the context for our server port; None if it does not accept TLS.
        outgoing: the context for connections to servers; None for plain TCP.
        domain: the suffix of server names.
        ends: expiry times, by file.
        doubt: why peers will reject our certificate; empty if they will accept it.
        key_is_public: whether the private key is world-readable.
        skipped: see `Authorities`.
    """

    incoming: ssl.SSLContext | None
    outgoing: ssl.SSLContext | None
    settings: "TlsSettings"
    domain: str
    ends: dict[str, dt.datetime]
    doubt: str
    key_is_public: bool
    skipped: list[str]

    @property
    def proves_servers(self) -> bool:
        """Whether outgoing connections verify that the peer is a server of its datacenter."""
        return self.outgoing is not None and self.outgoing.check_hostname

    @property
    def checked_with(self) -> str:
        """The path of the CA file or directory."""
        return self.settings.ca_file or self.settings.ca_path

    def remarks(self, now: dt.datetime) -> Iterator[tuple[int, str]]:
        """Yield a log level and a message for each current or imminent certificate problem."""
        if self.doubt:
            yield logging.ERROR, f"agents that verify certificates refuse {self.doubt}"
        yield from skipped_remarks(self.skipped)
        yield from file_remarks(
            self.ends, self.settings.key_file if self.key_is_public else "", now
        )

    async def watch(self) -> None:
        """Log certificate problems now and once a day."""
        await log_daily("tls", self.remarks)


def skipped_remarks(skipped: list[str]) -> Iterator[tuple[int, str]]:
    """Yield a log level and a message for each of `Authorities.skipped`."""
    for reason in skipped:
        yield logging.WARNING, f"{reason}, so its CA is not trusted"


def file_remarks(
    ends: dict[str, dt.datetime], exposed_key: str, now: dt.datetime
) -> Iterator[tuple[int, str]]:
    """Yield a log level and a message for a world-readable key, and for each file that expires."""
    if exposed_key:
        yield logging.WARNING, f"every user may read the private key {exposed_key}"
    for path, end in ends.items():
        if end <= now:
            yield logging.ERROR, f"{path} has expired on {end:%Y-%m-%d}: renew it and reload"
        elif end <= now + SOON:
            days = (end - now).days
            yield logging.WARNING, f"{path} expires on {end:%Y-%m-%d}, in {days} days"


def expiry_remarks(ends: dict[str, dt.datetime]) -> list[str]:
    """Return a message for each file that expires soon, or has expired."""
    return [text for _, text in file_remarks(ends, "", dt.datetime.now(dt.UTC))]


async def log_daily(
    topic: str, remarks: Callable[[dt.datetime], Iterator[tuple[int, str]]]
) -> None:
    """Log the remarks now and once a day."""
    while True:
        log_remarks(topic, remarks)
        await asyncio.sleep(EXPIRY_CHECK_INTERVAL)


def log_remarks(topic: str, remarks: Callable[[dt.datetime], Iterator[tuple[int, str]]]) -> None:
    """Log the remarks that apply now."""
    for level, text in remarks(dt.datetime.now(dt.UTC)):
        log.log(level, "%s: %s", topic, text)


def load_tls(config: AgentConfig) -> Tls:
    """Load the configured certificates. Blocks, and raises `ConfigError` for an unusable file."""
    settings = config.tls
    authorities, skipped = read_authorities(settings)
    outgoing = incoming = None
    if settings.calls:
        outgoing = new_context(ssl.PROTOCOL_TLS_CLIENT, settings, authorities)
        outgoing.check_hostname = settings.verify_server_hostname
    ends = expiry_times(settings, authorities)
    doubt = ""
    key_is_public = False
    if settings.cert_file:
        incoming = new_context(ssl.PROTOCOL_TLS_SERVER, settings, authorities)
        if settings.verify_incoming:
            incoming.verify_mode = ssl.CERT_REQUIRED
        if authorities and min(ends.values()) > dt.datetime.now(dt.UTC):
            doubt = _doubt(config, authorities)
        key_is_public = is_public(settings.key_file)
    log.info(
        "certificates read verify_incoming=%s verify_outgoing=%s verify_server_hostname=%s",
        settings.verify_incoming,
        settings.calls,
        settings.verify_server_hostname,
    )
    return Tls(incoming, outgoing, settings, config.domain, ends, doubt, key_is_public, skipped)


def expiry_times(
    settings: TlsSettings | HttpsSettings, authorities: list[tuple[Path, str]]
) -> dict[str, dt.datetime]:
    """Return when the CAs and the certificate expire, by their path."""
    ends = {}
    if authorities:
        # During a CA rotation there are several CAs. The latest expiry counts.
        ends[settings.ca_file or settings.ca_path] = max(_end(*one) for one in authorities)
    if settings.cert_file:
        path = Path(settings.cert_file)
        text = read_pem(path)
        ends[settings.cert_file] = min([_end(path, text), *_chain_ends(text)])
    return ends


def _chain_ends(text: str) -> Iterator[dt.datetime]:
    """Yield when a chain's CAs expire. Working chains may carry an expired cross-signature."""
    for seconds in filter(None, map(ca_expiry, split_pem(text))):
        if (end := dt.datetime.fromtimestamp(seconds, dt.UTC)) > dt.datetime.now(dt.UTC):
            yield end


def is_public(path: str) -> bool:
    """Whether every user may read the file."""
    return bool(Path(path).stat().st_mode & stat.S_IROTH)


def read_authorities(settings: TlsSettings | HttpsSettings) -> Authorities:
    """Read the CA files, or raise `ConfigError`.

    An unreadable file of ``ca_path`` is skipped, because one CA less admits nobody. At least one
    must be left.
    """
    found = Authorities([], [])
    if settings.ca_file:
        path = Path(settings.ca_file)
        found.files.append((path, read_pem(path)))
    elif settings.ca_path:
        folder = Path(settings.ca_path)
        try:
            entries = sorted(folder.iterdir())
        except OSError as error:
            raise ConfigError(f"cannot read ca_path {folder}: {error.strerror or error}") from None
        for path in entries:
            try:
                if is_file(path):
                    found.files.append((path, _read_ascii(path)))
            except OSError as error:
                found.skipped.append(_cannot_read(path, error))
        if found.skipped and not found.files:
            raise ConfigError(f"ca_path {folder} has no readable file; {found.skipped[0]}")
        if not found.files:
            raise ConfigError(f"ca_path {folder} has no files")
    return found


def read_pem(path: Path) -> str:
    """Return the ASCII text of a file, or raise `ConfigError`."""
    try:
        return _read_ascii(path)
    except OSError as error:
        raise ConfigError(_cannot_read(path, error)) from None


def _cannot_read(path: Path, error: OSError) -> str:
    return f"cannot read {path}: {error.strerror or error}"


def _read_ascii(path: Path) -> str:
    with path.open("rb") as file:
        data = file.read(MAX_FILE + 1)
    if len(data) > MAX_FILE:
        raise ConfigError(f"{path} exceeds the limit of {MAX_FILE} bytes")
    return data.decode("ascii", "ignore")  # bundles have comments in UTF-8, which `ssl` rejects


def new_context(
    protocol: ssl._SSLMethod,
    settings: TlsSettings | HttpsSettings,
    authorities: list[tuple[Path, str]],
) -> ssl.SSLContext:
    """Build a client or server context, with our certificate if there is one."""
    context = make_context(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.hostname_checks_common_name = False  # as in Go
    context.options |= ssl.OP_NO_RENEGOTIATION  # such handshakes would bypass our limits
    for path, text in authorities:
        try:
            context.load_verify_locations(cadata=text)
        except ssl.SSLError, ValueError:
            raise ConfigError(f"{path} has no certificate in PEM form") from None
    if settings.cert_file:
        _load_pair(context, settings.cert_file, settings.key_file)
    return context


def _load_pair(context: ssl.SSLContext, certificate: str, key: str) -> None:
    if "-----BEGIN CERTIFICATE-----" not in read_pem(Path(certificate)):
        raise ConfigError(f"{certificate} has no certificate in PEM form")
    read_pem(Path(key))  # for an error that names the file
    try:
        # Without a password OpenSSL would ask the terminal for one.
        context.load_cert_chain(certificate, key, password="")
    except (ssl.SSLError, OSError) as error:
        if problem := order_problem(certificate):
            raise ConfigError(problem) from None
        if getattr(error, "reason", "") == "KEY_VALUES_MISMATCH":
            raise ConfigError(f"{key} is not the key of {certificate}") from None
        raise ConfigError(f"{certificate} or {key} is damaged, or the key has a password") from None


def _end(path: Path, text: str) -> dt.datetime:
    """When the first certificate of a file expires."""
    # OpenSSL reads CAs, because cryptography objects to the serial number 0 of some public ones.
    if (certificates := split_pem(text)) and (end := ca_expiry(certificates[0])):
        return dt.datetime.fromtimestamp(end, dt.UTC)
    try:
        return x509.load_pem_x509_certificate(text.encode()).not_valid_after_utc
    except ValueError:
        raise ConfigError(f"{path} has no certificate in PEM form") from None


def _doubt(config: AgentConfig, authorities: list[tuple[Path, str]]) -> str:
    """Return why peers will reject our certificate, or "".

    An in-memory handshake with ourselves applies the same OpenSSL rules as a real connection.
    """
    settings = config.tls
    server = new_context(ssl.PROTOCOL_TLS_SERVER, settings, authorities)
    client = new_context(ssl.PROTOCOL_TLS_CLIENT, settings, authorities)
    name = server_name(config.datacenter, config.domain)
    if not config.server:  # servers check a client's signature, not its name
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
    except (ssl.SSLError, ValueError) as error:  # ValueError: invalid host name
        return f"{settings.cert_file}: {getattr(error, 'reason', '') or error}"
    return ""


def _shakes_hands(end: ssl.SSLObject) -> bool:
    """Take the next step of a handshake; True when it is complete."""
    try:
        end.do_handshake()
    except ssl.SSLWantReadError:
        return False
    return True
