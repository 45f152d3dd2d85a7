"""The agent and the commands do not take a file that their user may not reach for an absent one."""

import asyncio
from pathlib import Path

import pytest

from agent.commands.keygen import new_key
from agent.config.parse import parse
from agent.daemon.reload import Reloader
from agent.process.startable import obstacle
from gossip import ConfigError
from tests.support.agents import running
from tests.support.etcd import opened
from tests.support.tls import Certificates

BASE = 'data_dir = "data"\nbind_addr = "127.0.0.1"\n'
DENIED = "Permission denied"
CONF = Path("conf")
CLOSED = Path("closed")


@pytest.fixture(autouse=True)
def _folders(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    CONF.mkdir()
    CLOSED.mkdir(0o700)
    (CONF / "agent.hcl").write_text(BASE)


def link_into_closed(name, text):
    (CLOSED / name).write_text(text)
    (CONF / name).symlink_to(CLOSED.absolute() / name)


def test_acls_behind_a_link_into_a_closed_folder_are_not_skipped(gossip, forbid):
    link_into_closed("acl.hcl", 'acl_datacenter = "dc1"\nacl_default_policy = "deny"\n')
    assert parse(["-config-dir=conf"]).acl_default_policy == "deny"
    forbid(CLOSED)

    assert gossip("validate", "-quiet", "conf") == (1, "", f"file conf/acl.hcl: {DENIED}\n")
    with pytest.raises(ConfigError, match=f"conf/acl.hcl: {DENIED}"):
        parse(["-config-dir=conf"])


def test_a_folder_that_can_only_be_listed_does_not_lose_its_files(gossip, forbid):
    (CLOSED / "web.hcl").write_text('service { name = "web" }')
    forbid(CLOSED, 0o640)

    assert gossip("validate", "conf", "closed") == (1, "", f"file closed/web.hcl: {DENIED}\n")


def test_links_to_nothing_subfolders_and_other_names_are_still_skipped(gossip, forbid):
    (CONF / ".#agent.hcl").symlink_to("editor@host.1234:1700000000")
    link_into_closed("notes.txt", "not a configuration")
    for name in ("private", "old.hcl"):
        (CONF / name).mkdir()
        forbid(CONF / name)
    forbid(CLOSED)

    code, _, err = gossip("validate", "conf")

    assert code == 0
    assert ".#agent.hcl (a link to nothing)" in err
    assert "notes.txt" in err
    assert "notes.txt (a link" not in err


async def test_a_reload_keeps_the_services_of_a_file_that_it_cannot_reach(forbid):
    link_into_closed("web.hcl", 'service { name = "web" }')
    async with running() as one:

        def read():
            return one.agent.config.replace(services=parse(["-config-dir=conf"]).services)

        reloader = Reloader(one.agent, read, lambda: None)
        await reloader.reload()
        forbid(CLOSED)

        with pytest.raises(ConfigError, match=f"conf/web.hcl: {DENIED}"):
            await reloader.reload()
        assert list((await one.get("/v1/agent/services")).json) == ["web"]


def test_no_ca_of_a_ca_path_is_dropped(gossip, forbid, tmp_path):
    certificates = Certificates(tmp_path / CLOSED)
    Path("cas").mkdir()
    Path("cas/other.pem").write_bytes(certificates.path("other").read_bytes())
    Path("cas/ca.pem").symlink_to(certificates.path("ca"))
    (CONF / "tls.hcl").write_text('ca_path = "cas"')
    assert gossip("validate", "conf").code == 0
    forbid(CLOSED)

    code, _, err = gossip("validate", "conf")

    assert code == 1
    assert f"cannot read ca_path cas/ca.pem: {DENIED}" in err


def test_a_command_drops_no_subfolder_of_its_ca_path(gossip, forbid):
    Path("cas/more").mkdir(parents=True)
    Path("cas/ca.pem").write_bytes(Certificates(CLOSED).path("ca").read_bytes())
    forbid(Path("cas/more"))

    code, _, err = gossip("members", "-http-addr=https://127.0.0.1:1", "-ca-path=cas")

    assert code == 1
    assert f"cannot use cas/more: {DENIED}" in err


async def test_a_forbidden_catalog_is_not_called_missing(gossip, forbid):
    async with opened(CLOSED / "catalog.db"):
        pass
    forbid(CLOSED)

    code, _, err = await asyncio.to_thread(gossip, "store", "copy", "closed", "backup.db")

    assert code == 1
    assert DENIED in err
    assert "does not exist" not in err


def test_init_makes_no_new_key_beside_a_keyring_that_it_cannot_see(gossip, forbid):
    serf = Path("p/data/serf")
    serf.mkdir(parents=True)
    (serf / "local.keyring").write_text(f'["{new_key()}"]')
    forbid(serf)

    code, _, err = gossip("init", "-dir=p", "-datacenter=prod")

    assert code == 1
    assert f"local.keyring: {DENIED}" in err
    assert not Path("p/encrypt.hcl").exists()


async def test_a_keyring_that_cannot_be_seen_is_not_called_lost(gossip, forbid):
    async with running(data_dir="data", encrypt=new_key()):
        pass
    (CONF / "agent.hcl").write_text('data_dir = "data"\nretry_join = ["192.0.2.1"]\n')
    assert gossip("validate", "conf").code == 0
    forbid(Path("data/serf"))

    code, _, err = gossip("validate", "conf")

    assert code == 1
    assert "cannot look for a keyring" in err
    assert "last ran with a gossip key" not in err


def test_validate_tells_a_closed_folder_from_a_missing_one(gossip, forbid):
    (CLOSED / "logs").mkdir()
    (CONF / "log.hcl").write_text('log_file = "closed/logs/"')
    forbid(CLOSED)

    assert f"cannot reach the folder closed/logs: {DENIED}" in gossip("validate", "conf").err


def test_validate_does_not_judge_the_rights_on_the_data_directory(gossip, forbid):
    (CONF / "agent.hcl").write_text(BASE.replace('"data"', '"closed/data"'))
    forbid(CLOSED)

    assert gossip("validate", "-quiet", "conf") == (0, "", "")


@pytest.mark.parametrize("command", [["closed/run"], ["sh", "closed/run"]])
def test_a_script_in_a_closed_folder_is_not_called_missing(forbid, command):
    (CLOSED / "run").touch(0o755)
    forbid(CLOSED)

    assert obstacle(command) == f"closed/run: {DENIED}"
