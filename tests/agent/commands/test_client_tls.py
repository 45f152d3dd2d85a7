"""Agents that speak TLS: which certificates the commands trust, and which they show."""

import datetime as dt
import ipaddress
import ssl
from typing import Any
lazy from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    NoEncryption,
    PrivateFormat,
)
from cryptography.x509.oid import NameOID

from agent.commands.support.client import TlsSettings
from tests.agent.commands.fake_agent import FakeAgent, member

SERVER_NAME = "server.dc1.consul"


class Authority:
    """Signs certificates and keeps them as files: ``ca.pem``, ``<name>.pem`` and ``<name>.key``."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "Test CA")])
        self._write("ca", self._key, "Test CA", [])

    def issue(self, name: str, *names: x509.GeneralName, password: bytes = b"") -> None:
        """Make a certificate with its key."""
        key = ec.generate_private_key(ec.SECP256R1())
        self._write(name, key, name, names)
        how = BestAvailableEncryption(password) if password else NoEncryption()
        pem = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, how)
        (self.folder / f"{name}.key").write_bytes(pem)

    def _write(self, file: str, key: Any, name: str, names: Any) -> None:
        now = dt.datetime.now(dt.UTC)
        day = dt.timedelta(days=1)
        subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
        is_ca = file == "ca"
        builder = (
            x509.CertificateBuilder()
            .subject_name(subject)
            .issuer_name(self._name)
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - day)
            .not_valid_after(now + day)
            .add_extension(x509.BasicConstraints(ca=is_ca, path_length=None), critical=True)
        )
        if names:
            builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
        signed = builder.sign(self._key, hashes.SHA256())
        (self.folder / f"{file}.pem").write_bytes(signed.public_bytes(Encoding.PEM))


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Path:
    authority = Authority(tmp_path_factory.mktemp("tls"))
    loopback = x509.IPAddress(ipaddress.ip_address("127.0.0.1"))
    authority.issue("by-ip", loopback)
    authority.issue("by-name", x509.DNSName(SERVER_NAME))
    authority.issue("client")
    authority.issue("locked", password=b"secret")
    return authority.folder


@pytest.fixture
def secure(fake: FakeAgent, files: Path, request: pytest.FixtureRequest) -> FakeAgent:
    """The fake agent behind TLS, by default with a certificate for its address."""
    name = getattr(request, "param", "by-ip")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(files / f"{name}.pem", files / f"{name}.key")
    context.load_verify_locations(files / "ca.pem")
    context.verify_mode = ssl.CERT_OPTIONAL
    fake.server.socket = context.wrap_socket(fake.server.socket, server_side=True)
    fake.members = [member("a")]
    return fake


@pytest.mark.parametrize("scheme", ["https://", "", "http://"])
def test_both_ways_to_ask_for_tls_do_the_same(
    secure: FakeAgent, files: Path, gossip: Any, monkeypatch: pytest.MonkeyPatch, scheme: str
) -> None:
    if scheme != "https://":
        monkeypatch.setenv("CONSUL_HTTP_SSL", "true")
    address = f"-http-addr={scheme}{secure.address}"
    assert gossip("members", address, f"-ca-file={files / 'ca.pem'}").code == 0
    code, _, err = gossip("members", address)
    assert code == 1
    assert f"cannot connect to https://{secure.address}: its certificate is not trusted: " in err
    assert "-ca-file" in err


@pytest.mark.parametrize(
    "variables",
    [{"CONSUL_CACERT": "{files}/ca.pem"}, {"CONSUL_CAPATH": "{files}/only-ca"},
     {"CONSUL_HTTP_SSL_VERIFY": "false"}],
    ids=lambda variables: next(iter(variables)),
)  # fmt: skip
def test_trusted_cas_are_read_from_the_environment(
    secure: FakeAgent,
    files: Path,
    gossip: Any,
    monkeypatch: pytest.MonkeyPatch,
    variables: dict[str, str],
) -> None:
    (files / "only-ca").mkdir(exist_ok=True)
    (files / "only-ca" / "any name").write_bytes((files / "ca.pem").read_bytes())
    for name, value in variables.items():
        monkeypatch.setenv(name, value.format(files=files))
    assert gossip("members", f"-http-addr=https://{secure.address}").code == 0


@pytest.mark.parametrize("secure", ["by-name"], indirect=True)
def test_a_certificate_may_be_for_another_name_than_the_address(
    secure: FakeAgent, files: Path, gossip: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    argv = ("members", f"-http-addr=https://{secure.address}", f"-ca-file={files / 'ca.pem'}")
    assert "its certificate is not trusted" in gossip(*argv).err
    assert gossip(*argv, f"-tls-server-name={SERVER_NAME}").code == 0
    monkeypatch.setenv("CONSUL_TLS_SERVER_NAME", SERVER_NAME)
    assert gossip(*argv).code == 0


def test_a_client_certificate_is_sent_on_request(
    secure: FakeAgent, files: Path, gossip: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert isinstance(secure.server.socket, ssl.SSLSocket)
    secure.server.socket.context.verify_mode = ssl.CERT_REQUIRED
    argv = ("members", f"-http-addr=https://{secure.address}", f"-ca-file={files / 'ca.pem'}")
    assert gossip(*argv).code == 1
    key = f"-client-key={files / 'client.key'}"
    assert gossip(*argv, f"-client-cert={files / 'client.pem'}", key).code == 0
    monkeypatch.setenv("CONSUL_CLIENT_CERT", str(files / "client.pem"))
    monkeypatch.setenv("CONSUL_CLIENT_KEY", str(files / "client.key"))
    assert gossip(*argv).code == 0


@pytest.mark.parametrize(
    ("argv", "error"),
    [
        (["-ca-file=/nonexistent"], "cannot use /nonexistent: No such file or directory"),
        (["-ca-file={files}/client.key"], "client.key: not a certificate"),
        (
            ["-ca-path=/nonexistent"],
            "cannot use /nonexistent: it is not a directory with certificates",
        ),
        (["-client-cert={files}/client.pem"], "a client certificate needs its key"),
        (
            ["-client-cert={files}/locked.pem", "-client-key={files}/locked.key"],
            "locked.key: not a certificate, or not its key",
        ),
    ],
)
def test_a_file_that_cannot_be_used_is_named(
    fake: FakeAgent, files: Path, gossip: Any, argv: list[str], error: str
) -> None:
    argv = [argument.format(files=files) for argument in argv]
    code, out, err = gossip("members", "-http-addr=https://127.0.0.1:1", *argv)
    assert (code, out) == (1, "")
    assert error in err


def test_an_agent_without_tls_is_reported_with_advice(fake: FakeAgent, gossip: Any) -> None:
    err = gossip("members", f"-http-addr=https://{fake.address}").err
    assert "it does not speak TLS; use http://" in err


def test_an_invalid_boolean_variable_is_rejected(
    fake: FakeAgent, gossip: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CONSUL_HTTP_SSL", "yes")
    assert gossip("members") == (
        1,
        "",
        'CONSUL_HTTP_SSL: invalid boolean "yes", use true or false\n',
    )


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-be", "utf-8-sig"])
def test_a_ca_is_trusted_as_windows_saves_it(files, tmp_path, encoding):
    saved = tmp_path / "ca.pem"
    saved.write_text((files / "ca.pem").read_text(), encoding, newline="\r\n")

    (trusted,) = TlsSettings(ca_file=str(saved)).context().get_ca_certs()

    assert trusted["subject"] == ((("commonName", "Test CA"),),)


@pytest.mark.parametrize("closed", ["private", "private/ca.pem"])
def test_an_unreadable_part_of_a_ca_path_is_skipped_and_named_if_trust_fails(
    secure: FakeAgent, files: Path, gossip: Any, forbid: Any, tmp_path: Path, *, closed: str
) -> None:
    (tmp_path / "private").mkdir()
    own = tmp_path / "ca.pem"
    for copy in (own, tmp_path / "private/ca.pem"):
        copy.write_bytes((files / "ca.pem").read_bytes())
    forbid(tmp_path / closed)
    argv = ("members", f"-http-addr=https://{secure.address}", f"-ca-path={tmp_path}")
    unreadable = f"{tmp_path / closed}: Permission denied"
    assert gossip(*argv).code == 0

    Authority(tmp_path)  # replaces the readable CA with another
    code, _, err = gossip(*argv)
    assert code == 1
    assert "its certificate is not trusted" in err
    assert f"(-ca-path skipped {unreadable})" in err

    own.unlink()
    assert gossip(*argv).err.endswith(f"cannot use {unreadable}\n")
