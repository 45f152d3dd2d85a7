"""The unit's first ``ExecReload`` fails for each certificate that the reload itself refuses."""

import re
import shlex
from pathlib import Path
from string import Template

import pytest

from agent.config.blocks import Ports
from agent.config.parse import parse
from agent.daemon.reload import take_over
from gossip import ConfigError
from tests import ROOT
from tests.support.agents import running
from tests.support.tls import Certificates

pytestmark = pytest.mark.slow

UNIT = (ROOT / "docs/examples/gossip-agent.service").read_text()
HTTPS = """
ports { https = 8501 }
tls { https { cert_file = "web.pem", key_file = "web-key.pem" } }
"""
ETCD = """
server = true
store = "etcds://127.0.0.1:1"
store_ca_file = "ca.pem"
store_cert_file = "web.pem"
store_key_file = "web-key.pem"
"""


@pytest.fixture(autouse=True)
def certificates(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("etc").mkdir()
    Path("etc/agent.hcl").write_text('bind_addr = "127.0.0.1"')
    made = Certificates(tmp_path)
    made.make("web")
    made.make("new")
    made.make("expired", days=1, ago=3)
    return made


@pytest.fixture
def exec_reload(gossip, monkeypatch):
    """Run that line with the variables that systemd gives it."""
    variables = {"CONFIGURATION_DIRECTORY": "etc", "STATE_DIRECTORY": "data", "MAINPID": "4321"}
    line = Template(re.search("^ExecReload=(.*)", UNIT, re.MULTILINE)[1]).substitute(variables)

    def run():
        with monkeypatch.context() as patch:
            for name, value in variables.items():
                patch.setenv(name, value)
            return gossip(*shlex.split(line)[1:])

    return run


def add(name, text):
    Path("etc", name).write_text(text)


def renew(certificate, key):
    Path("web.pem").unlink()
    if certificate:
        Path(f"{certificate}.pem").rename("web.pem")
    Path(f"{key}-key.pem").rename("web-key.pem")


@pytest.mark.parametrize(
    ("certificate", "key"),
    [("new", "web"), ("expired", "expired"), (None, "web")],
    ids=["wrong key", "expired", "missing"],
)
async def test_a_refused_certificate_fails_a_reload_but_no_start(
    gossip, exec_reload, certificate, key
):
    add("ci.hcl", HTTPS)
    https = parse(["-config-dir=etc", "-data-dir=data"]).https
    async with running(ports=Ports(http=0, https=0, serf_lan=0), https=https) as one:
        renew(certificate, key)
        with pytest.raises(ConfigError, match="keeps its previous certificate"):
            await take_over(one.agent, one.agent.config)

    code, _, err = exec_reload()

    assert code == 1
    assert err.startswith("file etc/ci.hcl: ")
    assert "web.pem" in err
    assert gossip("validate", "-quiet", "-data-dir=data", "etc") == (0, "", "")


def test_an_expired_certificate_for_etcd_fails_a_reload_but_no_start(gossip, exec_reload):
    add("store.hcl", ETCD)
    renew("expired", "expired")

    assert exec_reload() == (
        1,
        "",
        "file etc/store.hcl: key store_cert_file: web.pem has expired\n",
    )
    assert gossip("validate", "-quiet", "-data-dir=data", "etc") == (0, "", "")


@pytest.mark.parametrize("settings", [HTTPS, ETCD], ids=["https", "etcd"])
def test_a_sound_renewal_passes(exec_reload, settings):
    add("tls.hcl", settings)
    renew("new", "new")

    assert exec_reload() == (0, "", "")


def test_the_certificate_of_a_closed_port_is_not_needed(exec_reload):
    add("ci.hcl", HTTPS.replace("8501", "-1"))
    renew(None, "web")

    assert exec_reload() == (0, "", "")
