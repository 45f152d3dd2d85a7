"""Configuration files of Serf's agent."""

import json
from pathlib import Path
from typing import Any

import pytest

from agent.config.parse import parse
from agent.config.schema import AgentConfigError
lazy from agent.config.schema import AgentConfig

KEY = "AAECAwQFBgcICQoLDA0ODw=="
ID = "3d9a3f0a-5b6c-4f7e-9b3e-0123456789ab"


def load(tmp_path: Path, content: Any, *argv: str) -> AgentConfig:
    (tmp_path / "serf.json").write_text(json.dumps(content))
    return parse([f"-config-file={tmp_path / 'serf.json'}", *argv])


FULL = {
    "node_name": "lb-1",
    "bind": "127.0.0.1:7000",
    "rpc_addr": "127.0.0.1:7001",
    "encrypt_key": KEY,
    "log_level": "info",
    "protocol": 4,
    "start_join": ["127.0.0.2", "127.0.0.3"],
    "tags": {"role": "load-balancer", "dc": "east", "zone": "a"},
    "snapshot_path": "/nonexistent/snapshot",
    "leave_on_terminate": True,
    "reconnect_interval": "30s",
    "replay_on_join": False,
    "retry_max_attempts": 3,
    "event_handlers": ["user:deploy=/etc/serf/deploy.sh"],
}


@pytest.mark.parametrize("tags", [{"role": "shop", "port": "8080"}, {"port": "8080"}])
def test_the_tags_of_servers_are_free_for_other_roles(tmp_path: Path, tags: Any) -> None:
    config = load(tmp_path, {"bind": "127.0.0.1:7946", "tags": tags})
    assert config.member_tags(ID)["port"] == "8080"
    with pytest.raises(AgentConfigError, match='"port" is a tag that the agent sets itself'):
        parse(["-dev", "-tag=port=8080"])


@pytest.mark.parametrize("bind", [{}, {"bind": "0.0.0.0:7000"}])
def test_an_interface_gives_the_address_even_if_it_is_loopback(tmp_path: Path, bind: Any) -> None:
    config = load(tmp_path, {"interface": "lo"} | bind)
    assert (config.bind_addr, config.ports.serf_lan) == ("127.0.0.1", 7000 if bind else 7946)


def test_a_file_of_serf_may_limit_its_handlers(tmp_path: Path) -> None:
    added = {"event_handler_timeout": "2m", "event_handler_send_stderr": False}
    config = load(tmp_path, FULL | added, "-event-handler=query=uptime")
    assert [plan.handler.timeout for plan in config.all_watches] == [120, 120]
    assert not config.event_handler_send_stderr
    assert load(tmp_path, FULL).all_watches[0].handler.timeout is None
    with pytest.raises(AgentConfigError, match="-1s is below 0s"):
        load(tmp_path, FULL, "-event-handler-timeout=-1s")


def test_a_file_of_serf_is_understood(tmp_path: Path) -> None:
    config = load(tmp_path, FULL)
    assert (config.node_name, config.bind_addr, config.ports.serf_lan) == (
        "lb-1",
        "127.0.0.1",
        7000,
    )
    assert (config.encrypt, config.rpc_bind) == (KEY, ("127.0.0.1", 7001))
    assert config.start_join == ("127.0.0.2", "127.0.0.3")
    assert (config.leave_on_terminate, config.retry_max, config.serf_events) == (True, 3, True)
    assert config.event_handlers == ("user:deploy=/etc/serf/deploy.sh",)
    assert config.snapshot_path("local") == Path("/nonexistent/snapshot")
    assert (config.snapshot_path("remote"), config.catalog_path) == (None, None)
    tags = config.gossip_config(ID).tags
    assert tags.items() >= {"role": "load-balancer", "dc": "east", "zone": "a"}.items()
    assert config.warnings() == ["settings that have no effect here: reconnect_interval"]


def test_a_serf_file_gets_serfs_defaults(tmp_path: Path) -> None:
    config = load(tmp_path, {"tags": {"role": "web"}})
    assert (config.bind_addr, config.ports.serf_lan) == ("0.0.0.0", 7946)
    assert (config.rpc_addr, config.leave_on_terminate) == ("127.0.0.1:7373", False)
    assert (config.data_dir, config.snapshot_path("local")) == ("", None)
    assert load(tmp_path, {"bind": "::1", "data_dir": "/nonexistent"}).data_dir == "/nonexistent"
    assert load(tmp_path, {"bind": "127.0.0.1"}, "-serf-lan-port=1").ports.serf_lan == 1


def test_tags_alone_do_not_apply_serfs_defaults_if_there_is_a_data_directory(
    tmp_path: Path,
) -> None:
    config = load(tmp_path, {"tags": {"role": "web", "dc": "east"}}, "-data-dir=/nonexistent")
    assert (config.role, config.datacenter) == ("web", "east")
    assert (config.ports.serf_lan, config.rpc_addr, config.leave_on_terminate) == (8301, "", True)


def test_a_profile_sets_the_pace_of_gossip(tmp_path: Path) -> None:
    pace = load(tmp_path, {"profile": "wan"}).gossip_lan
    assert (pace.probe_interval, pace.probe_timeout, pace.suspicion_mult) == (5.0, 3.0, 6)


@pytest.mark.parametrize(
    ("content", "error"),
    [
        ({"bind": "x:1"}, 'key bind: "x" is not an IP address'),
        ({"bind": 1}, "key bind: expects a string"),
        ({"encrypt_key": "s3cret"}, "key encrypt_key: the key is not base64"),
        ({"tags": {"dc": "a b"}}, 'key tags.dc: "a b" may hold only letters'),
        ({"tags": {"role": "consul"}}, "key tags.role: 'consul' is reserved for servers"),
        ({"profile": "fast"}, 'key profile: "fast" is not lan, wan or local'),
        (
            {"bind": "127.0.0.1", "advertise": "10.0.0.1:70000"},
            "key advertise: 70000 is not a port",
        ),
        ({"bind": "127.0.0.1", "nod_name": "a"}, 'unknown key nod_name (value "a"); did you mean'),
        (
            {"bind": "10.0.0.1", "server": True},
            'unknown key bind (value "10.0.0.1"); did you mean "bind_a',
        ),
        (
            {"tags": {"dc": "x"}, "http_config": {}},
            'key tags: "dc" is a tag that the agent sets itself',
        ),
        ({"keyring_file": "/etc/serf/keys"}, "key keyring_file: the keys are kept in data_dir"),
    ],
)
def test_an_error_names_the_serf_key(tmp_path: Path, content: Any, error: str) -> None:
    with pytest.raises(AgentConfigError) as caught:
        load(tmp_path, content, "-data-dir=/nonexistent")
    (found,) = caught.value.errors
    assert found.startswith(f"file {tmp_path / 'serf.json'}: {error}")


def test_a_serf_file_may_reap_failed_members_soon(tmp_path: Path) -> None:
    assert load(tmp_path, FULL | {"reconnect_timeout": "30s"}).reconnect_timeout == 30


def test_no_setting_shortens_the_day_for_which_a_member_that_left_is_away(tmp_path: Path) -> None:
    """A short tombstone timeout would also end the alarm for a missing member."""
    config = load(tmp_path, FULL | {"tombstone_timeout": "5m", "reconnect_timeout": "30s"})

    assert config.gossip_config(ID).tombstone_timeout == 24 * 3600


def test_serfs_snapshot_flag_points_to_our_key() -> None:
    with pytest.raises(AgentConfigError, match=r"flag -snapshot: .* snapshot_file"):
        parse(["-dev", "-snapshot", "serf.snapshot"])
    assert parse(["-dev", '-hcl=snapshot_file="PATH"']).snapshot_file == "PATH"
