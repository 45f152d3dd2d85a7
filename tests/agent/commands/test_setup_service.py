"""The service's files. tests/docs/systemd/fleet.py installs them under real systemd."""

import re
from subprocess import CompletedProcess
from types import SimpleNamespace

import pytest

from agent.commands.setup import service
from agent.commands.setup.files import missing_files
from agent.commands.setup.service import service_files, service_warnings
from agent.commands.support.base import CommandError
from tests import ROOT

EXAMPLE_UNIT = ROOT / "docs/examples/gossip-agent.service"
RULE_OF_0_6_0 = """\
// A polkit rule: the agent's user may restart cache.service, and gains no other right.
polkit.addRule(function (action, subject) {
    if (subject.user == "gossip-agent" &&
        action.id == "org.freedesktop.systemd1.manage-units" &&
        action.lookup("unit") == "cache.service" &&
        action.lookup("verb") == "restart") {
        return polkit.Result.YES;
    }
});
"""


@pytest.fixture(autouse=True)
def machine(tmp_path, monkeypatch):
    """A machine without the service's user, on which cache.service is an alias."""
    state = SimpleNamespace(homes={}, commands=[])

    def run(*command):
        state.commands.append(command)
        if command[0] == "useradd":
            state.homes[command[-1]] = re.search(r"--home-dir=(\S+)", " ".join(command))[1]
        return CompletedProcess(command, 0, command[-1].replace("cache.", "cache-server."))

    monkeypatch.setattr(service, "_run", run)
    monkeypatch.setattr("pwd.getpwnam", lambda name: SimpleNamespace(pw_dir=state.homes[name]))
    for name in ("_RULES", "_RUNS_SYSTEMD", "_UNITS"):
        monkeypatch.setattr(service, name, tmp_path)
    return state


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


def test_a_reload_first_validates_with_the_flags_of_the_start():
    for text in (service_files([], [])[0].text, EXAMPLE_UNIT.read_text()):
        (start,) = re.findall("^ExecStart=(.*)", text, re.MULTILINE)
        check, signal = re.findall("^ExecReload=(.*)", text, re.MULTILINE)

        assert check == start.replace(" agent -", " validate -quiet -")
        assert "kill -HUP" in signal


def test_a_unit_whose_reload_checks_nothing_is_kept_until_it_is_removed():
    unit, _ = service_files([], [])
    unit.path.write_text(re.sub("ExecReload=.* validate .*\n", "", unit.text))

    assert unit.path not in [file.path for file in missing_files(service_files([], []))]
    (warning,) = service_warnings([])
    assert "`systemctl reload` succeeds" in warning
    assert warning.endswith("remove it and run this again")

    unit.path.unlink()
    assert unit in missing_files(service_files([], []))
    assert not list(service_warnings([]))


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


def test_the_rule_has_the_main_name_and_allows_reloads_but_no_stop():
    _, rule, _ = service_files([], ["cache"])

    assert '== "cache-server.service"' in rule.text
    verbs = re.search(r"/(\^.*\$)/\.test", rule.text)[1]
    allowed = ["restart", "try-restart", "reload", "reload-or-restart", "reload-or-try-restart"]
    assert [v for v in (*allowed, "start", "stop", "kill") if re.search(verbs, v)] == allowed
    assert not list(service_warnings(["cache"]))


def test_a_machine_of_0_6_0_keeps_its_files_and_learns_how_to_get_more(machine, tmp_path):
    machine.homes[service.USER] = str(tmp_path / "missing")
    (tmp_path / "50-gossip-deploy.rules").write_text(RULE_OF_0_6_0)

    _, rule = service_files([], ["cache"])
    service.create_user([])

    assert missing_files([rule]) == []
    assert {command[:2] for command in machine.commands} <= {("systemctl", "show")}
    of_rule, of_home = service_warnings(["cache"])
    assert "remove it" in of_rule
    assert "usermod --home /var/lib/gossip-agent-home gossip-agent" in of_home


def test_a_rule_of_0_7_0_is_kept_and_its_successor_named(tmp_path):
    _, new, _ = service_files([], ["cache"])
    new.path.write_text(new.text.replace("|reset-failed", ""))

    _, rule, _ = service_files([], ["cache"])

    assert missing_files([rule]) == []
    (warning,) = service_warnings(["cache"])
    assert "does not cover `systemctl reset-failed`." in warning


def test_a_new_user_gets_a_private_home_that_the_sandbox_opens(machine, tmp_path, monkeypatch):
    assert f"ReadWritePaths=-{service.HOME}\n" in service_files([], [])[-1].text
    monkeypatch.setattr(service, "HOME", tmp_path / "home")

    service.create_user([])

    assert machine.homes == {service.USER: str(service.HOME)}
    assert {"install", "--mode=0700", str(service.HOME)} <= set(machine.commands[-1])
