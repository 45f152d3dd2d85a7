"""Settings of TLS and tokens, under all the keys that Consul has had for them."""

import json
from typing import Any
lazy from pathlib import Path

import pytest

from agent.config.blocks import TlsSettings
from agent.config.parse import parse
from agent.config.schema import AgentConfig, AgentConfigError

FILES = {"ca_file": "ca", "cert_file": "cert", "key_file": "key"}
ON = dict.fromkeys(("verify_incoming", "verify_outgoing", "verify_server_hostname"), True)
ALL = TlsSettings(**FILES, **ON)


def load(tmp_path: Path, content: Any) -> AgentConfig:
    (tmp_path / "a.json").write_text(json.dumps(content))
    return parse([f"-config-file={tmp_path / 'a.json'}", "-dev"])


@pytest.mark.parametrize(
    "content",
    [
        FILES | ON,
        FILES | ON | {"verify_incoming": False, "verify_incoming_rpc": True},
        FILES | ON | {"verify_incoming_rpc": False},
        {"tls": {"defaults": FILES | ON}},
        {"tls": {"internal_rpc": FILES | ON}},
        {"tls": {"defaults": FILES, "internal_rpc": ON}},
    ],
)
def test_tls_is_configured_by_old_and_new_keys(tmp_path: Path, content: Any) -> None:
    assert load(tmp_path, content).tls == ALL


def test_the_newer_and_more_specific_key_counts(tmp_path: Path) -> None:
    content = {
        "ca_file": "1",
        "ca_path": "1",
        "verify_outgoing": True,
        "tls": {"defaults": {"ca_file": "2", "ca_path": "2"}, "internal_rpc": {"ca_file": "3"}},
        "acl_token": "old-token",
        "acl": {"tokens": {"default": "new-token"}},
    }
    config = load(tmp_path, content)
    assert config.tls == TlsSettings(ca_file="3", ca_path="2", verify_outgoing=True)
    assert config.acl_token == "new-token"


@pytest.mark.parametrize(
    "content",
    [
        {
            "acl_token": "t-default",
            "acl_agent_token": "t-agent",
            "acl_agent_master_token": "t-master",
            "acl_replication_token": "t-replication",
        },
        {
            "acl": {
                "tokens": {
                    "default": "t-default",
                    "agent": "t-agent",
                    "agent_master": "t-master",
                    "replication": "t-replication",
                }
            }
        },
        {
            "acl_token": "t-default",
            "acl_agent_token": "t-agent",
            "acl": {"tokens": {"agent_recovery": "t-master", "replication": "t-replication"}},
        },
    ],
)
def test_tokens_have_old_and_new_keys_and_are_secrets(tmp_path: Path, content: Any) -> None:
    config = load(tmp_path, content)
    tokens = ("t-default", "t-agent", "t-master", "t-replication")
    assert (
        config.acl_token,
        config.acl_agent_token,
        config.acl_agent_master_token,
        config.acl_replication_token,
    ) == tokens
    assert set(tokens) <= set(config.secrets)
    assert not any(token in repr(config) for token in tokens)


@pytest.mark.parametrize(
    ("content", "errors"),
    [
        ({"cert_file": "c"}, ["key cert_file: needs key_file"]),
        ({"tls": {"defaults": {"key_file": "k"}}}, ["key tls.defaults.key_file: needs cert_file"]),
        (
            {"verify_server_hostname": True},
            ["key verify_server_hostname: needs ca_file or ca_path"],
        ),
        (
            {"verify_incoming_rpc": True, "ca_file": "c"},
            ["key verify_incoming_rpc: needs cert_file and key_file"],
        ),
        (
            {"acl": {"enabled": True, "default_policy": "dny"}},
            ['key acl.default_policy: "dny" is not one of allow, deny'],
        ),
        (
            {"acl": {"tokens": {"defualt": "s3cret"}}},
            ['unknown key acl.tokens.defualt; did you mean "default"?'],
        ),
        (
            {"tls": {"default": {}}},
            ['unknown key tls.default (value {}); did you mean "defaults"?'],
        ),
        ({"tls": {"internal_rpc": 1}}, ["key tls.internal_rpc: expects an object"]),
        (
            {"acl": {"tokens": {"agent": "a\nb"}}},
            [
                "key acl.tokens.agent: it has control characters, or more than the limit of 8192 bytes"
            ],
        ),
    ],
)
def test_mistakes_name_the_key_that_was_written(
    tmp_path: Path, content: Any, errors: list[str]
) -> None:
    with pytest.raises(AgentConfigError) as caught:
        load(tmp_path, content)
    prefix = f"file {tmp_path / 'a.json'}: "
    assert [error.removeprefix(prefix) for error in caught.value.errors] == errors


def test_tokens_that_are_not_sent_are_warned_about(tmp_path: Path) -> None:
    def warned(content: dict[str, Any]) -> bool:
        found = load(tmp_path, content).warnings()
        return any("not sent to any server: that needs verify_server" in text for text in found)

    proved = {"ca_file": "ca", "verify_server_hostname": True}
    assert not warned({})
    for content in (
        {"acl_token": "t"},
        {"acl_agent_token": "t"},
        {"service": {"name": "a", "token": "t"}},
        {"watches": [{"type": "nodes", "handler": "x", "token": "t"}]},
    ):
        assert warned(content)
        assert warned(content | {"ca_file": "ca", "verify_outgoing": True})
        assert not warned(content | proved)


@pytest.mark.parametrize(
    ("content", "datacenter"),
    [
        ({"acl_datacenter": "East"}, "east"),
        ({"acl": {"enabled": True}, "datacenter": "west"}, "west"),
        ({"acl": {"enabled": True}, "primary_datacenter": "east"}, "east"),
        ({"acl": {"enabled": False}, "acl_datacenter": "east"}, ""),
        ({"primary_datacenter": "east"}, ""),
    ],
)
def test_old_and_new_keys_turn_acls_on_as_in_consul(tmp_path, content, datacenter):
    assert load(tmp_path, content).acl_datacenter == datacenter
