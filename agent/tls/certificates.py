"""Creates a CA and certificates for TLS between agents.

The output is interchangeable with that of ``consul tls``. Keys are ECDSA on P-256. Only servers get
the name ``server.<datacenter>.<domain>``, because that name authenticates a server (see
`agent.tls.verification`).
"""

import datetime as dt
import ipaddress
import os
from contextlib import suppress
from dataclasses import dataclass
from typing import cast
lazy from collections.abc import Sequence
lazy from pathlib import Path

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from gossip.errors import GossipError
from gossip.system.files import sync_file

__all__ = [
    "MAX_DAYS",
    "Authority",
    "Pair",
    "UnsavedAuthority",
    "make_authority",
    "make_certificate",
    "save_new",
]

MAX_DAYS = 100 * 365
BACKDATED = dt.timedelta(minutes=10)
"""Certificates are backdated because other machines' clocks may be behind."""


@dataclass(frozen=True, slots=True)
class Pair:
    """A certificate and its private key, both PEM."""

    certificate: bytes
    key: bytes


class Authority:
    """A CA, loaded from its certificate file and private key file.

    Raises:
        GossipError: a file cannot be read or used, or the key belongs to another certificate.
    """

    def __init__(self, ca: Path, key: Path) -> None:
        try:
            self.certificate = x509.load_pem_x509_certificate(_read(ca))
        except ValueError:
            raise GossipError(f"{ca} is not a certificate in PEM form") from None
        try:
            loaded = load_pem_private_key(_read(key), None)
        except ValueError, TypeError, UnsupportedAlgorithm:
            raise GossipError(f"{key} is not a private key in PEM form without password") from None
        if not isinstance(loaded, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey):
            raise GossipError(f"{key} is neither an ECDSA nor an RSA key")
        if loaded.public_key() != self.certificate.public_key():
            raise GossipError(f"{key} is not the key of {ca}")
        self.key = loaded


class UnsavedAuthority(Authority):
    """A new CA that is valid for `days`. Its key ends with this object, so nobody must guard it."""

    def __init__(self, days: int) -> None:
        pair = make_authority(days)
        self.pem = pair.certificate
        self.certificate = x509.load_pem_x509_certificate(pair.certificate)
        self.key = cast("ec.EllipticCurvePrivateKey", load_pem_private_key(pair.key, None))


def make_authority(days: int) -> Pair:
    """Create a CA that is valid for `days`. Raise `GossipError` if that is out of range."""
    key = ec.generate_private_key(ec.SECP256R1())
    serial = x509.random_serial_number()
    # Chains are looked up by name, so two CAs with the same name would shadow each other.
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, f"Agent CA {serial}")])
    builder = _builder(name, name, key.public_key(), serial, days)
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    builder = builder.add_extension(_usage(signs_certificates=True), critical=True)
    own_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(key.public_key())
    builder = builder.add_extension(own_id, critical=False)
    return _pair(builder.sign(key, hashes.SHA256()), key)


def make_certificate(
    authority: Authority,
    name: str,
    days: int,
    *,
    dns_names: Sequence[str] = (),
    ip_addresses: Sequence[str] = (),
) -> Pair:
    """Create a certificate for both client and server authentication, valid for `days`.

    A server's `name` is ``server.<datacenter>.<domain>``. The certificate also covers `dns_names`,
    `ip_addresses`, localhost and 127.0.0.1.

    Raises:
        GossipError: a name, an address or the number of days is invalid.
    """
    names = dict.fromkeys([name, *dns_names, "localhost"])
    addresses = dict.fromkeys([*ip_addresses, "127.0.0.1"])
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name[:64])])  # the limit of X.509
    key = ec.generate_private_key(ec.SECP256R1())
    issuer = authority.certificate
    builder = _builder(subject, issuer.subject, key.public_key(), x509.random_serial_number(), days)
    builder = builder.add_extension(
        x509.BasicConstraints(ca=False, path_length=None), critical=True
    )
    builder = builder.add_extension(_usage(signs_certificates=False), critical=True)
    purposes = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    builder = builder.add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
    others = x509.SubjectAlternativeName([*map(_dns, names), *map(_ip, addresses)])
    builder = builder.add_extension(others, critical=False)
    builder = builder.add_extension(_issuer_id(issuer), critical=False)
    return _pair(builder.sign(authority.key, hashes.SHA256()), key)


def save_new(pair: Pair, certificate: Path, key: Path) -> None:
    """Write both files or neither. The key file is created with mode 0600.

    Raises:
        FileExistsError: a file already exists. It is never overwritten.
        OSError: a file cannot be written.
    """
    _create(key, pair.key, 0o600)
    try:
        _create(certificate, pair.certificate, 0o644)
    except OSError:
        key.unlink()
        raise


def _create(path: Path, data: bytes, mode: int) -> None:
    file = os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb")
    try:
        with file:
            file.write(data)
            file.flush()
            sync_file(file.fileno())
    except OSError:  # as on a full disk
        with suppress(OSError):
            path.unlink()
        raise


def _builder(
    subject: x509.Name,
    issuer: x509.Name,
    key: ec.EllipticCurvePublicKey,
    serial: int,
    days: int,
) -> x509.CertificateBuilder:
    if not 1 <= days <= MAX_DAYS:
        raise GossipError(f"{days} days are not from 1 to {MAX_DAYS}")
    now = dt.datetime.now(dt.UTC)
    builder = x509.CertificateBuilder().subject_name(subject).issuer_name(issuer)
    builder = builder.public_key(key).serial_number(serial)
    builder = builder.not_valid_before(now - BACKDATED)
    builder = builder.not_valid_after(now + dt.timedelta(days=days))
    return builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)


def _issuer_id(issuer: x509.Certificate) -> x509.AuthorityKeyIdentifier:
    """Return the CA's own key identifier, which may differ from the hash we would compute."""
    try:
        found = issuer.extensions.get_extension_for_class(x509.SubjectKeyIdentifier)
    except x509.ExtensionNotFound:
        key = issuer.public_key()
        assert isinstance(key, ec.EllipticCurvePublicKey | rsa.RSAPublicKey)  # noqa: S101 - see `Authority`
        return x509.AuthorityKeyIdentifier.from_issuer_public_key(key)
    return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(found.value)


def _usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=True,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _pair(certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> Pair:
    pem = key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption())
    return Pair(certificate.public_bytes(Encoding.PEM), pem)


def _dns(name: str) -> x509.GeneralName:
    """Return the name without a final dot, as clients compare it."""
    bare = name.removesuffix(".")
    if not bare or not bare.isascii():
        raise GossipError(f'"{name}" is not a DNS name in ASCII')
    return x509.DNSName(bare)


def _ip(text: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(text))
    except ValueError:
        raise GossipError(f'"{text}" is not an IP address') from None


def _read(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError as error:
        raise GossipError(f"cannot read {path}: {error.strerror or error}") from None
