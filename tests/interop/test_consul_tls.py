"""Certificates of `consul tls` and of ours: either command continues the work of the other."""

import datetime as dt
import subprocess
import sys
lazy from pathlib import Path

import pytest

from agent.config.blocks import TlsSettings
from agent.config.schema import AgentConfig
from agent.tls.contexts import load_tls
from tests.support.prerequisites import require

pytestmark = pytest.mark.interop

OURS = [sys.executable, "-m", "agent"]


@pytest.mark.parametrize("ca_is_ours", [True, False])
@pytest.mark.parametrize("kind", ["server", "client"])
def test_a_ca_of_one_command_signs_certificates_of_the_other(
    ca_is_ours: bool, kind: str, tmp_path: Path
) -> None:
    theirs = [require("consul")]
    first, second = (OURS, theirs) if ca_is_ours else (theirs, OURS)
    for program, *argv in ([first, "ca", "create"], [second, "cert", "create", f"-{kind}"]):
        subprocess.run([*program, "tls", *argv], cwd=tmp_path, check=True, capture_output=True)
    key = tmp_path / f"dc1-{kind}-consul-0-key.pem"
    key.chmod(0o600)  # `consul tls` lets every user read it
    settings = TlsSettings(
        ca_file=str(tmp_path / "consul-agent-ca.pem"),
        cert_file=str(tmp_path / f"dc1-{kind}-consul-0.pem"),
        key_file=str(key),
        verify_incoming=True,
        verify_server_hostname=True,
    )
    config = AgentConfig(node_name="one", server=kind == "server", dev=True, tls=settings)
    assert list(load_tls(config).remarks(dt.datetime.now(dt.UTC))) == []
