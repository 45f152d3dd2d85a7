"""The certificate of the HTTPS interface, and the rules for replacing it.

Unusable HTTPS settings do not keep an agent from starting. HTTPS then stays off: it never falls back
to another certificate or to less verification.
Once a certificate is in use, an unusable one fails the reload instead.
"""

import asyncio
import datetime as dt
import logging
import ssl
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
lazy from collections.abc import Iterator

from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from agent.config.tls_rules import https_obstacle
from agent.net.tls import split_pem
from agent.tls.contexts import (
    expiry_times,
    file_remarks,
    is_public,
    log_daily,
    new_context,
    read_authorities,
    read_pem,
    skipped_remarks,
)
from gossip.errors import ConfigError
lazy from agent.config.blocks import HttpsSettings
lazy from gossip.system.tasks import Tasks

__all__ = ["Certificate", "HttpsCertificates", "load_certificate", "names_in"]


@dataclass(frozen=True, slots=True)
class Certificate:
    """A loaded certificate, with the rules for clients.

    Attributes:
        names: its DNS names, which may begin with ``*.``, and its IP addresses.
        client_cas: the CAs that sign clients' certificates, as PEM without white space; None if
            clients need none.
        ends: expiry times, by file.
        key_is_public: whether the private key is world-readable.
        begins: when it becomes valid.
        is_for_servers: whether its extended key usage lets a server present it.
        skipped: why files of ``ca_path`` were skipped.
    """

    context: ssl.SSLContext
    settings: "HttpsSettings"
    names: frozenset[str]
    client_cas: frozenset[str] | None
    ends: dict[str, dt.datetime]
    key_is_public: bool
    begins: dt.datetime
    is_for_servers: bool
    skipped: list[str]

    @property
    def has_expired(self) -> bool:
        """Whether clients reject it for its age."""
        return self.ends[self.settings.cert_file] <= dt.datetime.now(dt.UTC)

    @property
    def flaw(self) -> str:
        """Why clients reject it even if they trust its CA, or ""."""
        if self.has_expired:
            return "has expired"
        if not self.is_for_servers:
            return "is not for servers: its extended key usage lacks serverAuth"
        return "is not valid yet" if dt.datetime.now(dt.UTC) < self.begins else ""

    def admits_clients_of(self, earlier: Certificate) -> bool:
        """Whether every client that passed the earlier verification would pass this one."""
        if self.client_cas is None:
            return True
        return earlier.client_cas is not None and earlier.client_cas <= self.client_cas

    def remarks(self, now: dt.datetime) -> Iterator[tuple[int, str]]:
        """Yield a log level and a message for each current or imminent problem."""
        if self.flaw and not self.has_expired:  # the expiry follows, with its date
            yield logging.ERROR, f"{self.settings.cert_file} {self.flaw}"
        yield from skipped_remarks(self.skipped)
        yield from file_remarks(
            self.ends, self.settings.key_file if self.key_is_public else "", now
        )


class HttpsCertificates:
    """Keeps the certificate for new connections. A reload calls `read`, and later `use`.

    Attributes:
        current: None until a usable one has been read.
        problem: why `current` is None.
    """

    def __init__(self, tasks: Tasks) -> None:
        self._tasks = tasks
        self._watching_dates: asyncio.Task[None] | None = None
        self.current: Certificate | None = None
        self.problem = ""

    async def read(self, settings: HttpsSettings) -> Certificate | None:
        """Load the files. Return None if they are unusable and no certificate is in use.

        Raises:
            ConfigError: they cannot replace the certificate in use.
        """
        keeps = "HTTPS keeps its previous certificate"
        try:
            loaded = await asyncio.to_thread(load_certificate, settings)
        except (ConfigError, OSError, ValueError) as error:  # also a vanished file, or a NUL
            if self.current is not None:
                raise ConfigError(f"{error}; {keeps}") from None
            self.problem = str(error)
            return None
        if loaded.has_expired and self.current is not None and not self.current.has_expired:
            raise ConfigError(f"{settings.cert_file} has expired; {keeps}")
        return loaded

    def use(self, certificate: Certificate | None) -> None:
        """Switch to the result of `read`, and check its expiry once a day."""
        if certificate is None:
            return
        if self._watching_dates is not None:
            self._watching_dates.cancel()
        self.current = certificate
        self._watching_dates = self._tasks.keep(
            "the expiry of certificates", partial(log_daily, "https", certificate.remarks)
        )


def load_certificate(settings: HttpsSettings) -> Certificate:
    """Load the files. Blocks, and raises `ConfigError` for an unusable one."""
    if obstacle := https_obstacle(settings):
        raise ConfigError(obstacle)
    authorities, skipped = read_authorities(settings) if settings.verify_incoming else ([], [])
    context = new_context(ssl.PROTOCOL_TLS_SERVER, settings, authorities)
    context.set_alpn_protocols(["http/1.1"])
    if settings.needs_tls_13:
        context.minimum_version = ssl.TLSVersion.TLSv1_3
    client_cas = None
    if settings.verify_incoming:
        context.verify_mode = ssl.CERT_REQUIRED
        cas = (ca for _, text in authorities for ca in split_pem(text))
        client_cas = frozenset("".join(ca.split()) for ca in cas)
    text = read_pem(Path(settings.cert_file))
    try:
        leaf = x509.load_pem_x509_certificate(text.encode())
        names = _names(leaf)
    except (
        ValueError,
        x509.InvalidVersion,
        x509.DuplicateExtension,
        x509.UnsupportedGeneralNameType,
    ):
        raise ConfigError(f"{settings.cert_file} has a damaged certificate") from None
    return Certificate(
        context,
        settings,
        names,
        client_cas,
        expiry_times(settings, authorities),
        is_public(settings.key_file),
        leaf.not_valid_before_utc,
        _is_for_servers(leaf),
        skipped,
    )


def _is_for_servers(leaf: x509.Certificate) -> bool:
    try:
        purposes = leaf.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    except x509.ExtensionNotFound:
        return True
    return ExtendedKeyUsageOID.SERVER_AUTH in purposes


def names_in(chain: bytes) -> frozenset[str]:
    """Return the names of the first certificate in PEM text, or raise `ValueError`."""
    return _names(x509.load_pem_x509_certificate(chain))


def _names(leaf: x509.Certificate) -> frozenset[str]:
    """Return the subject alternative names or, as curl does if there are none, the common name."""
    found: list[object] = []
    with suppress(x509.ExtensionNotFound):
        names = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        found += names.get_values_for_type(x509.DNSName)
        found += names.get_values_for_type(x509.IPAddress)
    if not found:
        common = leaf.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
        found = [name.value for name in common]
    return frozenset(str(name).lower() for name in found)
