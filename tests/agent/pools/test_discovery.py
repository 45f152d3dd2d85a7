"""The agent's sources of seeds. Multicast DNS itself is in tests/interop/discover_cases.py."""

import json
import sys
from types import SimpleNamespace
from urllib.parse import quote

import pytest

from agent.config.parse import parse
from agent.config.rules import CLOUD_COMMANDS
from agent.daemon.reload import take_over
from agent.pools.seeds import SeedSettings
from agent.rpc import commands
from gossip import ConfigError, JoinError
from tests.support.agents import WAN, eventually, running
from tests.support.driver import alive
from tests.support.pages import page

pytestmark = pytest.mark.slow


@pytest.fixture
def read(tmp_path):
    def read(*flags, **keys):
        (tmp_path / "a.json").write_text(json.dumps(keys))
        own = [f"-data-dir={tmp_path}", "-bind=127.0.0.1", f"-config-file={tmp_path}/a.json"]
        return parse([*own, *flags])

    return read


@pytest.mark.parametrize("key", ["start_join", "retry_join", "start_join_wan", "retry_join_wan"])
@pytest.mark.parametrize("by_reload", [False, True])
async def test_every_list_of_seeds_takes_a_command(key, by_reload, monkeypatch):
    monkeypatch.setenv("CONSUL_HTTP_TOKEN", "would-spoil-the-address")
    is_wan = key.endswith("wan")
    async with running("a", **WAN) as a:
        seeds = {key: (f"exec=echo {a.wan_gossip if is_wan else a.gossip}$CONSUL_HTTP_TOKEN",)}
        async with running("b", **WAN, **({} if by_reload else seeds)) as b:
            await b.agent.join_configured()
            await take_over(b.agent, b.agent.config.replace(**seeds))

            await eventually(lambda: len(alive(b.agent.pools[is_wan].cluster)) == 2)


@pytest.mark.promise(
    "An `exec=` seed runs only from flags, configuration files and the library's caller, never from HTTP, RPC or gossip."
)
async def test_no_request_runs_a_command(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    seed = "exec=touch ran"
    async with running("a", **WAN, enable_script_checks=True) as a:
        for query in ("", "?wan=1"):
            assert "not allowed" in (await a.put(f"/v1/agent/join/{quote(seed)}{query}")).text
        with pytest.raises(commands.RpcError, match="not allowed"):
            await commands.join(a, SimpleNamespace(body={b"Existing": [seed.encode()]}))
        with pytest.raises(JoinError, match="not allowed"):  # the way of addresses from tags
            await a.agent.wan.cluster.joiner.join_members({"b": seed})

    assert not (tmp_path / "ran").exists()


@pytest.mark.promise("Logs and answers show the program of an `exec=` seed, not its arguments.")
async def test_the_arguments_of_a_command_are_hidden(caplog, read, monkeypatch):
    monkeypatch.setattr("gossip.joining.sources.COMMAND_PAUSE", 0)
    seed = "exec=ls --key=s3cret"
    keys = ("start_join", "retry_join", "start_join_wan", "retry_join_wan")
    async with running("a", **WAN) as a:
        await take_over(a.agent, a.agent.config.replace(**dict.fromkeys(keys, (seed,))))
        await eventually(lambda: "trying seeds=" in caplog.text)
        answer = await a.get("/v1/agent/self")
    with pytest.raises(ConfigError) as mistake:
        read(retry_join=seed)

    assert answer.json["DebugConfig"]["RetryJoinLAN"] == ["exec=ls ..."]
    assert "s3cret" not in answer.text + caplog.text + str(mistake.value)


def test_a_command_is_no_address_template(read):
    seed = "exec=docker inspect -f '{{.NetworkSettings.IPAddress}}' a b"

    assert read(f"-retry-join={seed}").retry_join == (seed,)


@pytest.mark.parametrize(("provider", "command"), [*CLOUD_COMMANDS.items(), ("other", "COMMAND")])
def test_the_refusal_of_a_provider_shows_a_command(read, provider, command):
    with pytest.raises(ConfigError) as refusal:
        read(f"-retry-join=provider={provider}")

    assert f"-retry-join='exec={command}'" in str(refusal.value)
    assert command in page("reference/discovery")


def test_discover_is_for_the_lan_pool_only(read):
    config = read("-server", "-discover=prod")

    assert SeedSettings.of(config).addresses == ("discover=prod",)
    assert SeedSettings.of(config, "_wan").addresses == ()
    with pytest.raises(ConfigError, match="use -discover"):
        read("-server", "-retry-join-wan=discover=prod")


@pytest.mark.parametrize(("keys", "port"), [({}, 7946), ({"datacenter": "dc1"}, 8301)])
def test_both_kinds_of_file_take_discover(read, keys, port):
    config = read(discover="prod", **keys)

    assert (config.discover, config.ports.serf_lan) == ("prod", port)


@pytest.mark.parametrize(("name", "cause"), [("prod", "the extra mdns"), ("a.b", "letters")])
def test_an_unusable_discover_warns_in_a_file_and_is_refused_as_a_flag(
    read, monkeypatch, name, cause
):
    monkeypatch.setitem(sys.modules, "zeroconf", None)
    config = read(discover=name)

    assert not config.discover
    assert any(cause in warning for warning in config.warnings())
    with pytest.raises(ConfigError, match=cause):
        read(f"-discover={name}")
