"""A provisioning script repeats ``gossip init`` over the files that an earlier release wrote.

`tests.support.released_data` describes them.
"""

import pytest

from agent.cli import main
from agent.commands.setup import service
from agent.commands.setup.files import missing_files
from agent.config.parse import parse
from tests.support.released_data import (
    FOLDER,
    KEY,
    PROGRAM,
    init_flags,
    unpack,
    versions_with,
)

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("version", versions_with("init.tar.gz"))]


@pytest.fixture
def saved(version, tmp_path_factory):
    folder = unpack(version, "init.tar.gz", tmp_path_factory.mktemp("i"))  # short, for a socket
    for path in folder.rglob("*.hcl"):
        path.write_text(path.read_text().replace(FOLDER, str(folder / "pool")))
    return folder


def contents(folder):
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def test_the_settings_open_and_a_repeat_changes_nothing(version, saved, capsys):
    pool = saved / "pool"
    before = contents(pool)

    status = main(["init", f"-dir={pool}", *init_flags(version, saved)])

    output = capsys.readouterr()
    assert (status, "none was changed" in output.out) == (0, True), output
    assert contents(pool) == before
    config = parse([f"-config-dir={pool}"])
    assert (config.node_name, config.datacenter, config.encrypt) == ("web", "prod", KEY)
    assert config.event_handlers == ("latest:deploy=/usr/local/bin/deploy-web",)
    assert [token.name for token in config.http_tokens] == ["ci"]
    assert len(config.notify) == 1


def test_a_repeat_accepts_the_unit_and_its_rights(saved, monkeypatch):
    """Only systemd can run the whole command, so this asks the part that compares the files."""
    units = saved / "etc/systemd/system"
    has_home = (units / "gossip-agent.service.d/home.conf").exists()
    monkeypatch.setattr(service, "_UNITS", units)
    monkeypatch.setattr(service, "_RULES", saved / "etc/polkit-1/rules.d")
    monkeypatch.setattr(service, "_RUNS_SYSTEMD", saved / "absent")
    monkeypatch.setattr(service, "_program", lambda: [PROGRAM])
    monkeypatch.setattr(service, "_home", lambda: service.HOME if has_home else service.DATA_DIR)

    planned = service.service_files(["/srv/web"], ["web.service"])

    assert missing_files(planned) == []
    assert {file.path for file in planned} == set(contents(saved / "etc"))
