"""Certificates as companies make them: by an intermediate CA, and without optional extensions."""
# ruff: noqa: SLF001 - the contexts of the clients are private

import asyncio
import datetime as dt
import json
import re
import ssl
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

import agent
from agent.commands.support import client
from agent.config.blocks import HttpsSettings, TlsSettings
from agent.config.etcd import EtcdSettings
from agent.config.schema import AgentConfig
from agent.config.tls_rules import https_warnings
from agent.monitoring.notifications import posting
from agent.net.apprise_child import COMMAND
from agent.net.dial import ClientTls, Dialer
from agent.tls.contexts import load_tls
from agent.tls.etcd import EtcdCertificates
from gossip.errors import ConfigError
from tests.agent.http.test_https import PORTS, fire, pair, reload
from tests.support.agents import running

pytestmark = [pytest.mark.slow, pytest.mark.both_loops]

NOW = dt.datetime.now(dt.UTC).replace(microsecond=0)
DAY = dt.timedelta(days=1)
CA = x509.BasicConstraints(ca=True, path_length=None)
NAMES = x509.SubjectAlternativeName([x509.DNSName("localhost"), x509.DNSName("server.dc1.consul")])
CONFIG = AgentConfig(node_name="a", dev=True)
SERVING = HttpsSettings(**pair("leaf"))
VERIFYING = replace(SERVING, verify_incoming=True, ca_file="issuing.pem")


def issue(name, issuer, *extensions, days=(-1, 90)):
    """Write a key, and its certificate followed by the whole chain unless it is a CA."""
    key = ec.generate_private_key(ec.SECP256R1())
    made = SimpleNamespace(key=key, name=x509.Name.from_rfc4514_string(f"CN={name}"), chain=b"")
    issuer = issuer or made
    builder = x509.CertificateBuilder().subject_name(made.name).issuer_name(issuer.name)
    builder = builder.public_key(key.public_key()).serial_number(7)
    builder = builder.not_valid_before(NOW + days[0] * DAY).not_valid_after(NOW + days[1] * DAY)
    for extension in extensions:
        builder = builder.add_extension(extension, critical=False)
    pem = builder.sign(issuer.key, hashes.SHA256()).public_bytes(Encoding.PEM)
    made.chain = pem + issuer.chain
    Path(f"{name}.pem").write_bytes(pem if CA in extensions else made.chain)
    secret = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    Path(f"{name}-key.pem").write_bytes(secret)
    return made


@pytest.fixture(autouse=True)
def issuing(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    root = issue("root", None, CA, days=(-1, 900))
    made = issue("issuing", root, CA, days=(-1, 400))
    issue("leaf", made, NAMES)
    issue("of-root", root, NAMES)
    issue("of-sibling", issue("sibling", root, CA), NAMES)
    return made


def presenting(name, protocol=ssl.PROTOCOL_TLS_CLIENT):
    context = ssl.SSLContext(protocol)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.load_cert_chain(*pair(name).values())
    return context


def connects(caller, server):
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = [caller.wrap_bio(back, there, False, "localhost"), server.wrap_bio(there, back, True)]
    for end in ends * 3:
        try:
            end.do_handshake()
        except ssl.SSLWantReadError:
            continue
        except ssl.SSLCertVerificationError:
            return False
    return all(end.version() for end in ends)


@pytest.mark.parametrize("ca", ["issuing.pem", "root.pem"])
@pytest.mark.parametrize("user", ["command", "agent", "receiver", "check", "etcd"])
async def test_each_client_trusts_exactly_what_its_ca_signed(user, ca, monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", ca if user == "check" else "root.pem")
    settings = TlsSettings(ca_file=ca, verify_server_hostname=True)
    context = {
        "command": client.TlsSettings(ca_file=ca).context(),
        "agent": load_tls(CONFIG.replace(tls=settings)).outgoing,
        "receiver": await posting._tls(SimpleNamespace(ca_file=ca), None),
        "check": await Dialer(None)._context(ClientTls()),
        "etcd": EtcdCertificates(EtcdSettings("etcds://localhost", ca_file=ca)).current.context,
    }[user]
    for name in ("leaf", "of-root", "of-sibling"):
        server = presenting(name, ssl.PROTOCOL_TLS_SERVER)
        assert connects(context, server) == (name == "leaf" or ca == "root.pem")


async def test_both_ports_admit_only_clients_of_the_intermediate():
    tls = TlsSettings(**pair("leaf"), ca_file="issuing.pem", verify_incoming=True)
    async with running(ports=PORTS, https=VERIFYING, tls=tls) as one:
        assert not one.agent.tls.doubt
        for name, status in {"leaf": 200, "of-root": None, "of-sibling": None}.items():
            assert await fire(one, presenting(name)) == status
            assert connects(presenting(name), one.agent.tls.incoming) == bool(status)


@pytest.mark.parametrize(
    ("ca", "error"), [("issuing", ""), ("sibling", "tls: the certificate is not trusted")]
)
async def test_apprise_verifies_by_the_same_rules(ca, error):
    async with running(ports=PORTS, https=SERVING) as one:
        url = f"jsons://localhost:{one.monitor.https_port}/v1/event/fire/a?method=put&cto=60&rto=60"
        job = {"url": url, "title": "a", "body": "b", "type": "info"}
        pipe = asyncio.subprocess.PIPE
        child = await asyncio.create_subprocess_exec(
            *COMMAND, stdin=pipe, stdout=pipe, env={"SSL_CERT_FILE": f"{ca}.pem"}
        )
        output, _ = await child.communicate(json.dumps(job).encode())
    assert json.loads(output)["error"] == error


def test_one_function_makes_every_context():
    top = Path(agent.__file__).parent
    makes = re.compile(r"\b(?:SSL|_)Context\((?!ssl\.SSLContext\))|ssl\.create_default_context")
    found = [path for path in top.rglob("*.py") for _ in makes.findall(path.read_text())]
    assert found == [top / "net/tls.py"]


def test_a_reversed_chain_is_not_blamed_on_the_key():
    path = Path("leaf.pem")
    path.write_text("".join(reversed(re.split("(?=-----BEGIN)", path.read_text()))))
    with pytest.raises(ConfigError, match="wrong order"):
        load_tls(CONFIG.replace(tls=TlsSettings(**pair("leaf"))))
    with pytest.raises(ConfigError, match="wrong order"):
        EtcdCertificates(EtcdSettings(url="etcds://localhost", **pair("leaf")))
    with pytest.raises(client.ApiError, match="wrong order"):
        client.TlsSettings(client_cert=path.name, client_key="leaf-key.pem").context()
    with pytest.raises(ConfigError, match="is not the key"):
        load_tls(CONFIG.replace(tls=TlsSettings(cert_file="of-root.pem", key_file="leaf-key.pem")))


@pytest.fixture
def root_with_serial_0():
    """As in Debian's bundle. Nobody verifies a root's own signature, so it can be edited."""
    root = Path("root.pem").read_text()
    edited = ssl.PEM_cert_to_DER_cert(root).replace(b"\x02\x01\x07", b"\x02\x01\x00", 1)
    for path in (Path("root.pem"), Path("leaf.pem")):
        path.write_text(path.read_text().replace(root, ssl.DER_cert_to_PEM_cert(edited)))


@pytest.mark.usefixtures("root_with_serial_0")
async def test_a_ca_may_have_the_serial_number_0():
    async with running(ports=PORTS, https=replace(VERIFYING, ca_file="root.pem")) as one:
        assert await fire(one, presenting("leaf")) == 200


@pytest.mark.parametrize(
    ("purpose", "begins", "warning"),
    [("CLIENT_AUTH", -1, "lacks serverAuth"), ("SERVER_AUTH", 1, "is not valid yet")],
)
async def test_a_reload_warns_of_what_clients_reject(issuing, caplog, purpose, begins, warning):
    usage = x509.ExtendedKeyUsage([getattr(x509.ExtendedKeyUsageOID, purpose)])
    async with running(ports=PORTS, https=SERVING) as one:
        one.agent.reloader = lambda: reload(one, SERVING)
        issue("leaf", issuing, NAMES, usage, days=(begins, 90))
        assert warning in (await one.put("/v1/agent/reload")).headers["x-reload-warning"]
    assert warning in caplog.text


@pytest.mark.parametrize(("extensions", "status"), [([], 200), ([NAMES], 421)])
async def test_the_common_name_counts_only_without_alternative_names(issuing, extensions, status):
    issue("ci.example", issuing, *extensions)
    async with running(ports=PORTS, https=HttpsSettings(**pair("ci.example"))) as one:
        assert await fire(one, presenting("leaf"), Host="ci.example") == status


def test_an_unknown_minimum_version_is_warned_of():
    def warnings(version):
        https = replace(SERVING, min_version=version)
        return "".join(https_warnings(CONFIG.replace(ports=PORTS, https=https)))

    assert all("TLS 1.2 is accepted" in warnings(one) for one in ("TLSv1_4", "modern"))
    assert not any(map(warnings, ("", "TLS_AUTO", "tls10", "TLSv1_2", "TLSv1.3")))


async def test_the_metric_shows_the_expiry_of_the_files_in_use(issuing):
    async def days():
        text = (await one.get("/v1/agent/metrics?format=prometheus")).text
        found = re.findall(r'expiry_time_seconds{file="(\w+)",port="(\w+)"} (.+)', text)
        return {(port, file): (float(end) - NOW.timestamp()) / 86400 for file, port, end in found}

    async with running(ports=PORTS, https=VERIFYING, tls=TlsSettings(**pair("of-root"))) as one:
        issue("leaf", issuing, NAMES, days=(-1, 200))
        assert await days() == {("https", "cert"): 90, ("https", "ca"): 400, ("server", "cert"): 90}
        await reload(one, SERVING)
        assert await days() == {("https", "cert"): 200, ("server", "cert"): 90}
        issue("leaf", issuing, NAMES, days=(-1, 500))
        await reload(one, SERVING)
        assert (await days())["https", "cert"] == 400  # its CA expires first
