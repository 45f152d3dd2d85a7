"""Consul's configuration: file formats, spellings, and unimplemented keys."""

import json
from typing import Any
lazy from pathlib import Path

import pytest

from agent.config.consul_keys import CONSUL_FLAGS
from agent.config.layers import ALL_KEYS
from agent.config.parse import parse
from agent.config.schema import AgentConfig, AgentConfigError

DATA = ("-data-dir=/nonexistent", "-node=n1", "-bind=127.0.0.1")
KEY = "MDEyMzQ1Njc4OWFiY2RlZg=="


def load(tmp_path: Path, *contents: Any, argv: tuple[str, ...] = DATA) -> AgentConfig:
    files = []
    for number, content in enumerate(contents):
        path = tmp_path / f"{number}.{'hcl' if isinstance(content, str) else 'json'}"
        path.write_text(content if isinstance(content, str) else json.dumps(content))
        files.append(f"-config-file={path}")
    return parse([*files, *argv])


def errors_of(tmp_path: Path, *contents: Any, argv: tuple[str, ...] = DATA) -> tuple[str, ...]:
    with pytest.raises(AgentConfigError) as caught:
        load(tmp_path, *contents, argv=argv)
    return caught.value.errors


HCL = f"""
# a client
datacenter = "East"
data_dir   = "/nonexistent"
encrypt    = "{KEY}"
retry_join = ["10.0.0.1", "10.0.0.2"]
node_meta  = {{ rack = "r1" }}

ports {{
  http = 8501
}}
gossip_lan {{
  probe_interval = "2s"
}}
service {{
  name = "web"
  tags = ["v1"]
  port = 80
  check {{
    http     = "http://127.0.0.1/health"
    interval = "10s"
  }}
}}
service {{
  name = "db"
  checks = [{{ ttl = "10s" }}, {{ tcp = "127.0.0.1:1", interval = "5s" }}]
}}
"""


def test_hcl_sets_what_json_does(tmp_path: Path) -> None:
    config = load(tmp_path, HCL)
    assert (config.datacenter, config.data_dir, config.encrypt) == ("east", "/nonexistent", KEY)
    assert config.retry_join == ("10.0.0.1", "10.0.0.2")
    assert (config.node_meta, config.ports.http) == ({"rack": "r1"}, 8501)
    assert config.gossip_lan.probe_interval == 2.0
    web, db = config.services
    assert (web.service.service, web.service.tags, web.service.port) == ("web", ("v1",), 80)
    assert [check.kind for check in (*web.checks, *db.checks)] == ["http", "ttl", "tcp"]


def test_a_directory_gives_its_json_and_hcl_files_and_names_the_others(tmp_path: Path) -> None:
    """The layout of Consul's packages. Skipping the HCL file would leave the agent alone in dc1."""
    (tmp_path / "consul.hcl").write_text(f'datacenter = "east"\nencrypt = "{KEY}"')
    (tmp_path / "a.json").write_text('{"node_name": "a"}')
    for name in ("consul.env", "agent.JSON", "agent.conf"):
        (tmp_path / name).write_text('{"datacenter": "west"}')
    (tmp_path / "gone.json").symlink_to(tmp_path / "nothing")
    (tmp_path / "folder.json").mkdir()
    for flag in ("-config-dir", "-config-file"):
        config = parse([f"{flag}={tmp_path}", "-data-dir=/nonexistent", "-bind=127.0.0.1"])
        assert (config.node_name, config.datacenter, config.encrypt) == ("a", "east", KEY)
        (warning,) = config.warnings()
        assert warning == (
            f"files in {tmp_path} that are not read: agent.JSON, agent.conf, consul.env, gone.json (a link"
            " to nothing) (only names that end in .json or .hcl are, unless -config-format is given)"
        )


def test_files_that_were_skipped_are_named_when_a_setting_is_missing(tmp_path: Path) -> None:
    (tmp_path / "agent.conf").write_text('data_dir = "/nonexistent"')
    with pytest.raises(AgentConfigError) as caught:
        parse([f"-config-dir={tmp_path}"])
    missing, skipped = caught.value.errors
    assert missing == "key data_dir: is required unless -dev is given"
    assert skipped.startswith(f"files in {tmp_path} that are not read: agent.conf (only names")


def test_config_format_counts_for_every_file(tmp_path: Path) -> None:
    (tmp_path / "agent.conf").write_text('node_name = "a"')
    (tmp_path / "b.json").write_text('datacenter = "east"')
    config = parse([f"-config-dir={tmp_path}", "-config-format=hcl", "-data-dir=/nonexistent"])
    assert (config.node_name, config.datacenter) == ("a", "east")
    assert parse([f"-config-file={tmp_path / 'agent.conf'}", "-dev"]).node_name == "a"
    with pytest.raises(AgentConfigError, match='flag -config-format: "yaml" is not json or hcl'):
        parse(["-dev", "-config-format=yaml"])


def test_fragments_of_hcl_override_files_and_yield_to_flags(tmp_path: Path) -> None:
    argv = ("-hcl", 'node_name = "b" datacenter = "b"', "-hcl=ports { http = 0 }", "-dc=c")
    config = load(tmp_path, {"node_name": "a"}, argv=("-data-dir=/nonexistent", *argv))
    assert (config.node_name, config.datacenter, config.ports.http) == ("b", "c", -1)
    (error,) = errors_of(tmp_path, argv=("-dev", "-hcl", 'encrypt = "s3cret'))
    assert error == "flag -hcl: not HCL: EOF before closing string quote in line 1"


@pytest.mark.parametrize("content", [b"", b" \n", b"\xef\xbb\xbf", b"null"])
def test_an_empty_file_sets_nothing(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "a.json").write_bytes(content)
    assert parse([f"-config-file={tmp_path / 'a.json'}", *DATA]).warnings() == []


def test_keys_come_in_any_case_and_blocks_as_lists_of_one(tmp_path: Path) -> None:
    content = {
        "Datacenter": "east",
        "Ports": [{"HTTP": 1, "gRPC": 0}],
        "HTTP_Config": [{"Response_Headers": [{"X-Frame-Options": "DENY"}]}],
        "service": [{"name": "web", "check": [{"ttl": "1s"}]}],
    }
    config = load(tmp_path, content)
    assert (config.datacenter, config.ports.http) == ("east", 1)
    assert config.http_config.response_headers == {"X-Frame-Options": "DENY"}
    assert config.services[0].checks[0].kind == "ttl"
    assert config.warnings() == []


def test_null_leaves_any_key_unset(tmp_path: Path) -> None:
    content: dict[str, Any] = {}
    for key in sorted(ALL_KEYS, key=lambda key: key.count(".")):
        block, (*path, name) = content, key.split(".")
        for part in path:
            block = block[part] = block.get(part) or {}
        block[name] = None
    assert load(tmp_path, content) == load(tmp_path, {})


def test_a_later_null_resets_a_key(tmp_path: Path) -> None:
    first = {
        "start_join": ["a"],
        "encrypt": "nonsense",
        "ports": {"http": 1},
        "connect": {"enabled": True},
        "acl": {"enabled": True},
        "service": {"name": "web", "tags": None},
    }
    second = {"start_join": None, "encrypt": None, "ports": None, "connect": None, "acl": None}
    config = load(tmp_path, first, second | {"services": None, "retry_join": ["b", None]})
    assert (config.start_join, config.encrypt, config.ports.http) == ((), "", 8500)
    assert (config.retry_join, len(config.services), config.warnings()) == (("b",), 1, [])


def test_port_zero_disables_in_files_and_picks_a_free_port_in_flags(tmp_path: Path) -> None:
    off = load(tmp_path, {"server": True, "ports": {"http": 0, "serf_wan": -3, "server": 0}})
    assert (off.ports.http, off.ports.serf_wan, off.ports.server) == (-1, -1, -1)
    assert load(tmp_path, {}, argv=(*DATA, "-http-port=0")).ports.http == 0


IDLE: dict[str, Any] = {
    "acl": {"enabled": False, "default_policy": "allow"},
    "addresses": {"dns": "127.0.0.1"},
    "connect": {"enabled": True},
    "dns_config": {"allow_stale": True},
    "performance": {"raft_multiplier": 1},
    "ports": {"dns": 8600, "grpc": 8502, "https": -1},
    "primary_datacenter": "dc1",
    "raft_protocol": 3,
    "recursors": ["127.0.0.1"],
    "telemetry": {"prometheus_retention_time": "5m", "statsd_address": "127.0.0.1:8125"},
    "ui_config": {"enabled": False},
}


def test_ignored_keys_are_listed_in_one_warning(tmp_path: Path) -> None:
    config = load(tmp_path, IDLE, argv=(*DATA, "-ui=false", "-recursor=127.0.0.2"))
    (warning,) = config.warnings()
    assert warning == (
        "settings that have no effect here: recursors (DNS has no "
        "recursion); ports.grpc (no gRPC or Consul RPC is served); ui, ui_config (the built-in "
        "page is always at /ui/, unless http_config.block_endpoints lists "
        "it); connect (there is no service mesh); performance, raft_protocol (the store is SQLite "
        "or etcd, without Raft); telemetry.statsd_address "
        "(metrics are served over HTTP, not pushed)"
    )


def test_every_flag_of_consul_is_known(tmp_path: Path) -> None:
    for name, (key, value) in CONSUL_FLAGS.items():
        switch = "false" if name == "ui" else "true"
        argv = (*DATA, f"-{name}={8600 if value else switch}")
        if name == "segment":
            assert "flag -segment: network segments" in errors_of(tmp_path, argv=argv)[0]
            continue
        (warning,) = load(tmp_path, argv=argv).warnings()
        assert warning.startswith(f"settings that have no effect here: {key} (")
    assert load(tmp_path, argv=(*DATA, "-dns-port=-1", "-grpc-port=-1", "-ui")).warnings() == []


def test_disabling_an_absent_feature_causes_no_warning(tmp_path: Path) -> None:
    content = {
        "acl": {"enabled": False},
        "connect": {"enabled": False},
        "disable_remote_exec": True,
        "ports": {"grpc": -1},
        "ui_config": {"enabled": True},
        "verify_incoming_https": False,
        "acl_datacenter": "dc1",
        "tls_min_version": "tls12",
    }
    assert load(tmp_path, content).warnings() == []


@pytest.mark.parametrize(
    ("content", "error"),
    [
        ({"auto_encrypt": {"tls": True}}, "key auto_encrypt.tls: servers hand out no certificates"),
        (
            {"auto_config": {"enabled": True}},
            "key auto_config.enabled: servers do not distribute settings",
        ),
        (
            {"tls": {"defaults": {"tls_min_version": "TLSv1_3"}}},
            "key tls.defaults.tls_min_version: ",
        ),
        ({"segment": "a"}, "key segment: network segments are not supported"),
        (
            {"retry_join": ["provider=aws tag_key=a secret_access_key=s3cret"]},
            "key retry_join: cloud auto-join (provider=aws) is not supported: give addresses of members",
        ),
    ],
)
def test_unsupported_security_options_are_rejected_with_the_reason(
    tmp_path: Path, content: Any, error: str
) -> None:
    (found,) = errors_of(tmp_path, content)
    assert found.startswith(f"file {tmp_path / '0.json'}: {error}")
    assert "s3cret" not in found


@pytest.mark.parametrize("key", ["encrypt", "acl_token", "rpc_auth", "node_name"])
def test_white_space_around_a_text_is_dropped(tmp_path: Path, key: str) -> None:
    argv = ("-data-dir=/nonexistent",)
    assert getattr(load(tmp_path, {key: f" {KEY}\r\n"}, argv=argv), key) == KEY
    assert load(tmp_path, {"retry_join": ["a\n"]}, argv=argv).retry_join == ("a",)


@pytest.mark.parametrize(
    ("argv", "error"),
    [
        ("-datacentr=x", 'unknown flag -datacentr (value "x"); did you mean -datacenter?'),
        ("-frobnicate=x", 'unknown flag -frobnicate (value "x")'),
        ("-dns-prt=1", 'unknown flag -dns-prt (value "1"); did you mean -dns-port?'),
    ],
)
def test_only_a_near_flag_is_suggested(argv: str, error: str) -> None:
    with pytest.raises(AgentConfigError) as caught:
        parse(["-dev", argv])
    assert caught.value.errors == (error,)


def test_node_metadata_comes_from_flags_too(tmp_path: Path) -> None:
    argv = (*DATA, "-node-meta=rack:r1", "-node-meta", "url:http://a")
    assert load(tmp_path, argv=argv).node_meta == {"rack": "r1", "url": "http://a"}


@pytest.mark.parametrize(
    ("argv", "key", "value"),
    [
        ("-log-file=/var/log/a.log", "log_file", "/var/log/a.log"),
        ("-log-json", "log_json", True),
        ("-log-rotate-bytes=9", "log_rotate_bytes", 9),
        ("-log-rotate-duration=1h", "log_rotate_duration", 3600.0),
        ("-log-rotate-max-files=-1", "log_rotate_max_files", -1),
        ("-serf-lan-allowed-cidrs=10.0.0.0/8", "serf_lan_allowed_cidrs", ("10.0.0.0/8",)),
        ("-serf-wan-allowed-cidrs=10.0.0.0/8", "serf_wan_allowed_cidrs", ("10.0.0.0/8",)),
    ],
)
def test_consul_flags_set_their_settings(
    tmp_path: Path, argv: str, key: str, value: object
) -> None:
    assert getattr(load(tmp_path, argv=(*DATA, argv)), key) == value


def test_each_pool_may_have_an_address_of_its_own(tmp_path: Path) -> None:
    argv = (*DATA, "-server", "-serf-lan-bind=127.0.0.2", "-serf-wan-bind=127.0.0.3")
    config = load(tmp_path, argv=argv)
    node_id = "3d9a3f0a-5b6c-4f7e-9b3e-0123456789ab"
    pools = (config.gossip_config(node_id), config.wan_gossip_config(node_id))
    assert [pool.bind for pool in pools] == ["127.0.0.2", "127.0.0.3"]
    assert any("look for the server port at 127.0.0.2" in text for text in config.warnings())
    everywhere = config.replace(bind_addr="0.0.0.0")
    assert not any("look for" in text for text in everywhere.warnings())


@pytest.mark.parametrize(
    ("argv", "error"),
    [
        ("-serf-lan-bind=x", 'flag -serf-lan-bind: "x" is not an IP address'),
        (
            "-serf-lan-allowed-cidrs=10",
            'flag -serf-lan-allowed-cidrs: "10" is not a network such as',
        ),
        ("-log-rotate-bytes=-1", "flag -log-rotate-bytes: -1 is below 0"),
        ("-log-rotate-duration=0s", "flag -log-rotate-duration: 0s is not above 0s"),
    ],
)
def test_invalid_values_of_consul_flags_are_reported(tmp_path: Path, argv: str, error: str) -> None:
    (found,) = errors_of(tmp_path, argv=(*DATA, argv))
    assert found.startswith(error)


@pytest.mark.parametrize(
    ("text", "warning"),
    [
        ("server = true bootstrap_expect = 3", "give all servers -store"),
        ("acl_enforce_version_8 = false", "acl_enforce_version_8 (it is deprecated"),
        ("log_rotate_bytes = 1000", "no effect without log_file"),
        ('acl_replication_token = "secret"', "tokens are not replicated"),
        ("enable_debug = true", "no profiles are served"),
    ],
)
def test_a_setting_that_cannot_have_its_effect_gets_a_warning(text: str, warning: str) -> None:
    config = parse(["-data-dir=/nonexistent", f"-hcl={text}"])
    assert warning in "\n".join(config.warnings())
