"""The agent and the commands do not take a file that their user may not reach for an absent one."""

import asyncio
from pathlib import Path

import pytest

from agent.commands.keygen import new_key
from agent.config.blocks import HttpsSettings
from agent.config.parse import parse
from agent.config.schema import Ports
from agent.daemon.data_dir import data_dir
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


@pytest.fixture
def cas(tmp_path):
    """Make the folder ``cas``, with the CA ``ca`` and a link to ``other`` in the closed folder."""
    certificates = Certificates(tmp_path)
    Path("cas").mkdir()
    Path("cas/ca.pem").write_text(certificates.path("ca").read_text())
    (CLOSED / "other.pem").write_text(certificates.path("other").read_text())
    Path("cas/other.pem").symlink_to(CLOSED.absolute() / "other.pem")
    return certificates


@pytest.mark.parametrize("closed", ["closed", "closed/other.pem"])
def test_an_unreadable_ca_is_a_warning_until_none_is_left(gossip, forbid, cas, closed):
    (CONF / "tls.hcl").write_text('ca_path = "cas"')
    forbid(Path(closed))

    code, _, err = gossip("validate", "conf")
    assert code == 0
    assert f"Warning: tls: cannot read cas/other.pem: {DENIED}, so its CA is not trusted" in err

    Path("cas/ca.pem").unlink()
    code, _, err = gossip("validate", "conf")
    assert code == 1
    assert f"ca_path cas has no readable file; cannot read cas/other.pem: {DENIED}" in err


async def test_https_admits_only_the_clients_of_its_readable_cas(gossip, forbid, cas, caplog):
    def pair(name):
        return str(cas.path(name)), str(cas.path(f"{name}-key"))

    cert_file, key_file = pair(cas.make("localhost"))
    https = HttpsSettings(
        cert_file=cert_file, key_file=key_file, ca_path="cas", verify_incoming=True
    )
    forbid(CLOSED)
    async with running(ports=Ports(http=0, https=0, serf_lan=0), https=https) as one:

        async def members(ca):
            certificate, key = pair(cas.make(f"of-{ca}", ca=ca))
            flags = [f"-http-addr=https://127.0.0.1:{one.monitor.https_port}", "-ca-path=cas"]
            flags += ["-tls-server-name=localhost", f"-client-cert={certificate}"]
            return await asyncio.to_thread(gossip, "members", *flags, f"-client-key={key}")

        assert (await members("ca")).code == 0
        assert (await members("other")).code == 1

    assert f"https: cannot read cas/other.pem: {DENIED}, so its CA is not trusted" in caplog.text


async def test_a_file_that_the_agent_may_not_write_needs_no_token(gossip, forbid, tmp_path):
    (tmp_path / "web.json").write_text('{"service": {"name": "web"}}')
    async with running(data_dir="data") as one:
        (tmp_path / "data/services").mkdir(exist_ok=True)
        forbid(Path("data/services"), 0o500)
        address = f"-http-addr=127.0.0.1:{one.port}"
        _, _, err = await asyncio.to_thread(gossip, "services", "register", address, "web.json")

    assert DENIED in err
    assert "token" not in err


@pytest.mark.parametrize("name", ["checks", "agent.lock"])
def test_the_closed_part_of_a_data_directory_is_named(forbid, name):
    with data_dir("data"):
        Path("data/checks").mkdir(0o700)
    forbid(Path("data", name))

    refusal = f"cannot use data_dir data: data/{name}: {DENIED}. Let this user read and write"
    with pytest.raises(ConfigError, match=refusal), data_dir("data"):
        pass


def test_validate_fails_if_it_cannot_look_for_the_service_of_a_check(gossip, forbid):
    (CONF / "agent.hcl").write_text(BASE.replace('"data"', '"closed"'))
    (CONF / "check.hcl").write_text('check { name = "c", service_id = "web", ttl = "5s" }')
    forbid(CLOSED)

    code, _, err = gossip("validate", "-quiet", "conf")
    assert code == 1
    assert f"cannot look for it among the registered services in closed: {DENIED}" in err

    (CONF / "web.hcl").write_text('service { name = "web" }')
    assert gossip("validate", "-quiet", "conf") == (0, "", "")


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
