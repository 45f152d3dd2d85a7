"""A slip on the command line does not act in silence."""

import pytest

from agent.commands.support.base import command_of
from agent.flags import parse_flags
from tests.agent.commands.fake_agent import Answer, member

KEY = "AAECAwQFBgcICQoLDA0ODw=="


@pytest.mark.parametrize(
    ("word", "meant"),
    [("list", "events"), ("ls", "events"), ("fire", "event NAME"), ("help", "event -help")],
)
def test_an_event_named_like_a_subcommand_is_fired_with_a_warning(fake, gossip, word, meant):
    code, _, err = gossip("event", word)

    assert (code, len(fake.requests_for(f"/v1/event/fire/{word}"))) == (0, 1)
    assert f'fires an event named "{word}"' in err
    assert f"`gossip {meant}`" in err


@pytest.mark.parametrize("words", ["-name=list", "deploy list", "-forget list", "-dry-run list"])
def test_a_deliberate_name_or_no_event_gets_no_warning(fake, gossip, words):
    assert "fires an event" not in gossip("event", *words.split()).err


@pytest.mark.parametrize(
    ("words", "warns"),
    [("admin", True), ("a" * 16, False), ("-name=admin", False), ("-format=json admin", False)],
)
def test_a_short_secret_is_created_with_a_warning(fake, gossip, words, warns):
    fake.answer(f"/v1/acl/info/{words.split()[-1]}", Answer.of([]))
    fake.answer("/v1/acl/create", Answer.of({"ID": "admin"}))

    code, _, err = gossip("acl", "create", *words.split())

    assert (code, "easy to guess" in err, "admin" in err) == (0, warns, False)


@pytest.mark.parametrize(
    "unset", ["token", "ca-file", "ca-path", "client-cert", "client-key", "tls-server-name"]
)
@pytest.mark.parametrize("following", ["-dry-run", "--where=app=web"])
def test_an_unset_credential_swallows_no_flag(unset, following):
    flags = command_of("event").flags

    found = parse_flags(flags, [f"-{unset}", following, "deploy"])

    assert found.values == parse_flags(flags, [f"-{unset}=", following]).values
    assert (found.args, found.errors) == (["deploy"], [])


@pytest.mark.parametrize(
    ("name", "value"), [("token", "-"), ("token", "-x7Qz"), ("token", "batch"), ("node", "-eu")]
)
def test_other_values_may_look_like_flags(name, value):
    assert parse_flags(command_of("event").flags, [f"-{name}", value]).given == [(name, value)]


def test_a_key_given_to_a_switch_is_not_printed(fake, gossip):
    code, out, err = gossip("keyring", f"-rotate={KEY}")

    assert (code, KEY in out + err, fake.requests) == (1, False, [])
    assert '"yes"' in gossip("keyring", "-rotate=yes").err


def test_an_ignored_rpc_address_gets_a_warning_unless_the_agent_is_named(fake, gossip, monkeypatch):
    fake.members = [member("a")]
    command = ("members", "-rpc-addr=127.0.0.1:7374")
    assert gossip(*command).err == ""
    monkeypatch.delenv("CONSUL_HTTP_ADDR")
    monkeypatch.setattr(
        "agent.commands.support.base.default_address", lambda **_: (fake.address, "")
    )

    code, _, err = gossip(*command)

    assert (code, err.count("-rpc-addr is ignored")) == (0, 1)


def test_leave_refuses_the_rpc_address_of_another_machine(fake, gossip):
    fake.members = [member("own"), member("other") | {"Addr": "127.0.0.2"}]
    fake.answer("/v1/agent/self", Answer.of({"Member": member("own")}))
    command = ("leave", "-rpc-addr=127.0.0.2:7373")

    code, _, err = gossip(*command)

    assert (code, "other" in err, fake.requests_for("/v1/agent/leave")) == (1, True, [])
    assert gossip(*command, f"-http-addr={fake.address}").code == 0


def test_leave_works_with_a_token_that_may_not_read_the_agents_address(fake, gossip):
    fake.members = [member("own") | {"Addr": "127.0.0.2"}]
    fake.answer("/v1/agent/self", Answer(403, b"Permission denied"))

    assert gossip("leave", "-rpc-addr=127.0.0.2:7373").code == 0
