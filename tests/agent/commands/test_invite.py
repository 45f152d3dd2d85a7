"""gossip invite, and the parts of gossip init that read an invitation, wait and set up CI"""

import json
import ssl
import textwrap
from dataclasses import replace
from pathlib import Path

import pytest

from agent.commands.setup import running
from agent.commands.setup.ci import ci_files
from agent.commands.setup.files import create
from agent.commands.setup.invitation import Invitation, read_invitation
from agent.commands.setup.running import await_agent, client_for, read_config
from agent.commands.support.base import CommandError
from gossip.wire.keyring import encode_key
from tests.agent.commands.fake_agent import Answer, member

OLD, NEW = encode_key(b"a" * 32), encode_key(b"b" * 32)
NODE_ID = "00000000-0000-0000-0000-000000000001"
ALERTS = {
    "url": "http://127.0.0.1:9093/api/v2/alerts",
    "format": "alertmanager",
    "headers": {"Authorization": "Bearer hidden"},
    "labels": {"team": "web"},
}
SAMPLE = Invitation("prod", NEW, ("10.0.0.1:8301", "[fd00::2]:8301"), (ALERTS,))
LINE = SAMPLE.encode()


@pytest.fixture
def read(stdin):
    def read(data):
        stdin(data if isinstance(data, bytes) else data.encode())
        return read_invitation("-")

    return read


@pytest.fixture
def folder(fake, tmp_path_factory):
    """The folder of the fake agent, after a rotation. Its path is short enough for a socket."""
    path = tmp_path_factory.mktemp("a")
    (path / "serf").mkdir()
    (path / "serf/local.keyring").write_text(json.dumps([NEW]))
    (path / "node-id").write_text(NODE_ID)
    ports = {"http": fake.server.server_address[1]}
    settings = {"data_dir": str(path), "bind_addr": "127.0.0.1", "ports": ports, "encrypt": OLD}
    (path / "agent.json").write_text(json.dumps(settings | {"notify": [ALERTS]}))
    own = {"NodeID": NODE_ID, "NodeName": "web-9", "Datacenter": "prod"}
    fake.answer("/v1/agent/self", *[Answer.of({"Config": own})] * 2)
    fake.set_members(*(member(f"web-{n}", 1 if n > 2 else 4) | {"Port": n} for n in range(1, 10)))
    return path


def test_a_stored_invitation_of_version_1_is_read():
    assert read_invitation(str(Path(__file__).parents[2] / "data/invitation-1.txt")) == SAMPLE


@pytest.mark.parametrize(
    "data",
    [
        "\r\n  ".join(textwrap.wrap(LINE, 11)),
        f"Café\n{LINE}\nbeef is served\n".encode("latin-1"),
        f"{LINE}\r\n".encode("utf-16"),
        json.dumps({"Invitation": LINE}).encode("utf-8-sig"),
    ],
    ids=["wrapped", "banner", "utf-16", "json"],
)
def test_an_invitation_survives_its_transport(read, data):
    assert read(data) == SAMPLE


def test_every_cut_and_every_lost_character_is_refused(read):
    for n in range(len(LINE)):
        for text in (LINE[:n], LINE[:n] + LINE[n + 1 :]):
            with pytest.raises(CommandError, match=r"damaged|no invitation"):
                read(text)


def test_a_newer_version_and_a_choice_of_two_are_refused(read):
    with pytest.raises(CommandError, match="newer release"):
        read(LINE.replace("-1.", "-2."))
    with pytest.raises(CommandError, match="several"):
        read(f"{LINE}\n{replace(SAMPLE, datacenter='staging').encode()}")


@pytest.mark.parametrize(
    "change",
    [
        {"seeds": ("exec=hidden",)},
        {"seeds": ("hidden:8301",)},
        {"seeds": ()},
        {"key": "hidden"},
        {"key": ""},
        {"datacenter": 'hidden"'},
        {"receivers": (ALERTS | {"ca_file": "hidden"},)},
        {"receivers": ({"url": "slack://a/b/c?x=1&%54emplate=hidden"},)},
        {"receivers": ({"url": "macosx://hidden"},)},
    ],
)
def test_an_invitation_brings_only_data(read, change):
    with pytest.raises(CommandError, match="not made by") as caught:
        read(replace(SAMPLE, **change).encode())
    assert "hidden" not in str(caught.value)


@pytest.mark.parametrize("argument", [LINE, LINE[5:90]], ids=["whole", "piece"])
def test_an_invitation_as_argument_is_refused_and_not_quoted(argument):
    with pytest.raises(CommandError) as caught:
        read_invitation(argument)
    assert LINE[30:50] not in str(caught.value)


def test_invite_gives_the_current_key_and_live_seeds(folder, gossip, read, monkeypatch):
    monkeypatch.setenv("CONSUL_HTTP_ADDR", f"unix://{folder}/another")

    code, out, err = gossip("invite", f"-dir={folder}")

    assert (code, out.count("\n")) == (0, 1)
    assert read(out) == replace(SAMPLE, seeds=tuple(f"127.0.0.1:{n}" for n in (9, 3, 4, 5, 6)))
    assert "is a secret" in err


def test_invite_asks_the_pool_without_a_keyring_file(folder, fake, gossip, read):
    (folder / "serf/local.keyring").unlink()
    pool = {"Keys": {OLD: 2, NEW: 2}, "PrimaryKeys": {NEW: 2}}
    fake.answer("/v1/operator/keyring", Answer.of([pool]))

    _, out, err = gossip("invite", f"-dir={folder}")

    assert read(out).key == NEW
    assert "several keys" in err


def test_invite_refuses_another_agent_at_the_port(folder, gossip):
    (folder / "node-id").unlink()

    code, out, err = gossip("invite", f"-dir={folder}")

    assert (code, out) == (1, "")
    assert "is not the agent of" in err


def test_a_machine_that_has_not_joined_invites_nobody(folder, fake, gossip):
    fake.set_members(member("web-9", 1))
    assert gossip("invite", f"-dir={folder}").code == 0
    (folder / "join.hcl").write_text('retry_join = ["127.0.0.1:1"]')

    code, out, err = gossip("invite", f"-dir={folder}")

    assert (code, out) == (1, "")
    assert "second pool" in err


def overview(alive):
    return Answer.of(
        {"Counts": {"alive": alive}, "Reason": "No key could decrypt it.", "Next": "Change it."}
    )


def test_the_wait_lasts_until_the_agent_has_joined(folder, fake):
    fake.answer("/v1/agent/overview", overview(1), overview(3))

    assert await_agent(read_config(folder), must_join=True) == 3


def test_the_wait_fails_with_the_agents_reason(folder, fake, monkeypatch):
    monkeypatch.setattr(running, "JOIN_TIMEOUT", 0)
    fake.answer("/v1/agent/overview", overview(1), overview(1))

    assert await_agent(read_config(folder), must_join=False) == 1
    with pytest.raises(CommandError, match=r"not joined\. No key .* Change it\. .* rotation"):
        await_agent(read_config(folder), must_join=True)


def test_ci_can_be_interrupted_after_each_file(folder):
    written = []
    for n in range(4):
        files, text = ci_files("deploy", read_config(folder), folder)
        create(files[n], None)
        written.append(files[n])

    config = read_config(folder)
    assert ci_files("deploy", config, folder) == (written, text)
    assert client_for(config).address == f"unix://{folder}/http.sock"
    ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(config.https.cert_file)
    public = text + "".join(file.text for file in written if not file.is_secret)
    assert "PRIVATE" not in public
    assert config.http_tokens[0].secret not in public


@pytest.mark.parametrize("event", ["", 'a" {} event "', "a\n"])
def test_ci_refuses_a_name_that_would_change_the_rules(folder, event):
    with pytest.raises(CommandError, match="name one event"):
        ci_files(event, read_config(folder), folder)


def test_a_files_name_beside_an_invitation_is_no_newer_release(read):
    assert read(json.dumps({"Name": "gossip-invitation-2026.txt", "Value": LINE})) == SAMPLE


def test_invite_warns_of_a_receiver_at_loopback(folder, fake, gossip):
    assert "notify itself" not in gossip("invite", f"-dir={folder}").err
    fake.set_members(member("web-9", 1) | {"Addr": "10.0.0.9"})

    assert "notify itself" in gossip("invite", f"-dir={folder}").err
