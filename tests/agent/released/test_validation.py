"""CI jobs that check a configuration, often on another machine than the agent's."""

import json

import pytest

from agent.cli import main
from tests.support.imitated_networks import A_MAC, ONLY_IPV4, TWO_NETWORKS, imitate_network


@pytest.mark.parametrize("addresses", [ONLY_IPV4, TWO_NETWORKS, A_MAC])
def test_a_build_machine_needs_neither_ipv6_nor_a_default_route(tmp_path, monkeypatch, addresses):
    imitate_network(monkeypatch, addresses)
    file = tmp_path / "agent.hcl"
    file.write_text(f'data_dir = "{tmp_path}/data" client_addr = "127.0.0.1 ::1"')

    assert main(["validate", str(file)]) == 0


def test_an_audit_by_the_agents_user_finds_an_open_key(tmp_path, capsys):
    file = tmp_path / "agent.hcl"
    file.write_text(f'data_dir = "{tmp_path}" encrypt = "AAECAwQFBgcICQoLDA0ODw=="')
    file.chmod(0o644)

    assert main(["validate", "-bind=127.0.0.1", "-format=json", str(file)]) == 0

    assert any("chmod 600" in one for one in json.loads(capsys.readouterr().out)["Warnings"])


def test_an_audit_by_root_finds_an_open_key_without_any_data_dir(tmp_path, capsys, monkeypatch):
    file = tmp_path / "serf.json"
    file.write_text('{"encrypt_key": "AAECAwQFBgcICQoLDA0ODw==", "bind": "127.0.0.1:7946"}')
    file.chmod(0o644)
    monkeypatch.setattr("os.geteuid", lambda: 0)

    assert main(["validate", "-format=json", str(file)]) == 0

    assert any(str(file) in one for one in json.loads(capsys.readouterr().out)["Warnings"])
