"""``gossip tls``: files as `consul tls` makes them, which OpenSSL accepts."""

import json
import ssl
import stat
import subprocess
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509

from tests.support.prerequisites import require_program

CA, CA_KEY = "consul-agent-ca.pem", "consul-agent-ca-key.pem"


@pytest.fixture(autouse=True)
def here(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    return tmp_path


def mode(name: str) -> int:
    return stat.S_IMODE(Path(name).stat().st_mode)


def names_in(name: str) -> x509.SubjectAlternativeName:
    certificate = x509.load_pem_x509_certificate(Path(name).read_bytes())
    return certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value


def test_a_ca_and_certificates_have_the_names_of_consuls_files(gossip: Any, here: Path) -> None:
    assert gossip("tls", "ca", "create") == (0, f"==> Saved {CA}\n==> Saved {CA_KEY}\n", "")
    code, out, err = gossip("tls", "cert", "create", "-server")
    saved = "==> Saved dc1-server-consul-0.pem\n==> Saved dc1-server-consul-0-key.pem\n"
    assert (code, out) == (0, saved)
    assert "copy it to servers only" in err
    result = gossip("tls", "cert", "create", "-client", "-dc=East")
    made = x509.load_pem_x509_certificate(Path("east-client-consul-0.pem").read_bytes())
    assert result == (
        0,
        "==> Saved east-client-consul-0.pem\n==> Saved east-client-consul-0-key.pem\n",
        f"the certificate expires on {made.not_valid_after_utc:%Y-%m-%d}\n",
    )
    assert len(list(here.iterdir())) == 6


def test_private_keys_are_readable_for_their_owner_alone(gossip: Any, here: Path) -> None:
    gossip("tls", "ca", "create")
    gossip("tls", "cert", "create", "-client")
    keys = [path.name for path in here.glob("*-key.pem")]
    assert (len(keys), {mode(name) for name in keys}) == (2, {0o600})


def test_existing_files_are_never_overwritten(gossip: Any) -> None:
    Path(CA_KEY).write_text("precious")
    assert gossip("tls", "ca", "create") == (1, "", f"{CA_KEY} already exists\n")
    assert (Path(CA_KEY).read_text(), Path(CA).exists()) == ("precious", False)
    Path(CA_KEY).unlink()
    gossip("tls", "ca", "create")
    Path("dc1-client-consul-0-key.pem").write_text("precious")
    out = gossip("tls", "cert", "create", "-client", "-format=json").out
    assert json.loads(out)["Saved"] == ["dc1-client-consul-1.pem", "dc1-client-consul-1-key.pem"]
    assert Path("dc1-client-consul-0-key.pem").read_text() == "precious"


def test_a_certificate_has_the_requested_names(gossip: Any) -> None:
    gossip("tls", "ca", "create", "-domain=example.org.")
    more = ["-node=n1", "-additional-dnsname=a.example.", "-additional-ipaddress=::1"]
    more.append("-additional-dnsname=")
    code, out, _ = gossip(
        "tls", "cert", "create", "-server", "-dc=dc2", "-domain=example.org", *more
    )
    assert (code, "dc2-server-example.org-0.pem" in out) == (0, True)
    names = names_in("dc2-server-example.org-0.pem")
    assert names.get_values_for_type(x509.DNSName) == [
        "server.dc2.example.org",
        "a.example",
        "n1.server.dc2.example.org",
        "localhost",
    ]
    assert [str(ip) for ip in names.get_values_for_type(x509.IPAddress)] == ["::1", "127.0.0.1"]


def test_a_clients_certificate_does_not_name_a_server(gossip: Any) -> None:
    gossip("tls", "ca", "create")
    gossip("tls", "cert", "create", "-client")
    names = names_in("dc1-client-consul-0.pem").get_values_for_type(x509.DNSName)
    assert names == ["client.dc1.consul", "localhost"]


def test_python_loads_the_pair_and_openssl_verifies_it_strictly(gossip: Any) -> None:
    gossip("tls", "ca", "create")
    gossip("tls", "cert", "create", "-server")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("dc1-server-consul-0.pem", "dc1-server-consul-0-key.pem")
    require_program("openssl")
    for purpose in ("sslserver", "sslclient"):
        argv = ["openssl", "verify", "-x509_strict", "-purpose", purpose, "-CAfile", CA]
        subprocess.run([*argv, "dc1-server-consul-0.pem"], check=True, capture_output=True)


def test_a_certificate_that_outlives_its_ca_is_noted(gossip: Any) -> None:
    gossip("tls", "ca", "create", "-days=30")
    assert "the CA is valid until" in gossip("tls", "cert", "create", "-client", "-days=31").err
    assert "the CA" not in gossip("tls", "cert", "create", "-client", "-days=29").err


@pytest.mark.parametrize(
    ("argv", "error"),
    [
        ([], 'say "ca create" or "cert create"'),
        (["ca"], 'say "ca create" or "cert create"'),
        (["ca", "create", "-server"], "flag -server: is for `tls cert create`"),
        (["ca", "create", "-days=0"], "0 days are not from 1 to 36500"),
        (
            ["ca", "create", "-domain=a/b"],
            'flag -domain: "a/b" has characters that are not allowed',
        ),
        (["cert", "create"], "give either -server or -client"),
        (["cert", "create", "-server", "-client"], "give either -server or -client"),
        (["cert", "create", "-client", "-node=x"], "flag -node: needs -server"),
        (
            ["cert", "create", "-client", "-dc=../x"],
            'flag -dc: "../x" has characters that are not allowed',
        ),
        (["cert", "create", "-client"], f"cannot read {CA}: No such file or directory"),
    ],
)
def test_invalid_arguments_are_rejected(
    gossip: Any, here: Path, argv: list[str], error: str
) -> None:
    code, out, err = gossip("tls", *argv)
    assert (code, out) == (1, "")
    assert err.startswith(error)
    assert list(here.iterdir()) == []


def test_files_that_do_not_belong_together_are_named(gossip: Any) -> None:
    gossip("tls", "ca", "create")
    gossip("tls", "ca", "create", "-domain=other")
    client = ["tls", "cert", "create", "-client"]
    for extra, error in (
        (["-key=other-agent-ca-key.pem"], f"other-agent-ca-key.pem is not the key of {CA}"),
        ([f"-key={CA}"], f"{CA} is not a private key in PEM form without password"),
        ([f"-ca={CA_KEY}"], f"{CA_KEY} is not a certificate in PEM form"),
        (["-additional-ipaddress=x"], '"x" is not an IP address'),
        (["-additional-dnsname=."], '"." is not a DNS name in ASCII'),
        (["-additional-dnsname=ü"], '"ü" is not a DNS name in ASCII'),
    ):
        assert gossip(*client, *extra) == (1, "", f"{error}\n")
