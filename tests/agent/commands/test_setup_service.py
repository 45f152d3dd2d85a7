"""The service's files. tests/docs/systemd/fleet.py installs them under real systemd."""

import pytest

from agent.commands.setup.service import service_files
from agent.commands.support.base import CommandError
from tests import ROOT


def test_the_manuals_names_give_the_manuals_files():
    _, drop_in, rule, home = service_files(["/srv/web/", "/srv/web"], ["web", "web.service"])

    for file in (drop_in, rule, home):
        assert file.text == (ROOT / "docs/examples/systemd" / file.path.name).read_text()


def test_the_unit_runs_this_installation_and_leaves_expect_back_to_the_files(tmp_path, monkeypatch):
    folder = tmp_path / "100% mine"
    folder.mkdir()
    (folder / "gossip").touch()
    monkeypatch.setattr("sysconfig.get_path", lambda _: str(folder))

    unit, _ = service_files([], [])

    assert f'\nExecStart="{tmp_path}/100%% mine/gossip" agent -config-dir' in unit.text
    assert "expect-back" not in unit.text


def test_names_stay_text():
    _, drop_in, rule, _ = service_files(['/srv/a" /etc %h\\', "/b"], [r"a\x2db@1", "c.socket"])

    assert r'ReadWritePaths=-/b "-/srv/a\" /etc %%h\\"' in drop_in.text.splitlines()
    assert r'== "a\\x2db@1.service"' in rule.text
    assert '== "c.socket"' in rule.text


@pytest.mark.parametrize("folder", ["", "web", "/", "/srv/..", "/a\nUser=root", "/var/tmp/web"])  # noqa: S108 - refused
def test_an_unusable_folder_is_refused(folder):
    with pytest.raises(CommandError, match="-may-write"):
        service_files([folder], [])


@pytest.mark.parametrize("name", ["", ".service", "web*", "a,b", 'a" || "b', "web\n"])
def test_an_invalid_unit_is_refused(name):
    with pytest.raises(CommandError, match="-may-restart"):
        service_files([], [name])
