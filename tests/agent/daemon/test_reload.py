"""Reload: applied settings, settings that need a restart, and errors."""

import asyncio
import errno
import json
import os
import signal
import threading
import time
from dataclasses import replace
from typing import Any
lazy from collections.abc import Callable
lazy from pathlib import Path

import pytest

from agent.config.schema import AgentConfig, GossipTuning, HttpConfig, Limits
from agent.daemon.reload import Reloader, take_over
from gossip.errors import ConfigError, GossipError
from gossip.events import MemberStatus
from tests.support import internals
from tests.support.agent_process import client, started
from tests.support.agents import WAN, TestAgent, eventually, running

pytestmark = pytest.mark.slow

HOURS = 3600.0
NOWHERE = "127.0.0.1:1"


def reloadable(one: TestAgent, read: Callable[[], AgentConfig]) -> None:
    """Let an agent read its configuration again."""
    one.agent.reloader = Reloader(one.agent, read, one.http.follow_config).reload


async def reload(one: TestAgent, **changes: Any) -> list[str]:
    """Reload with some settings changed, and return the keys that need a restart."""
    config = one.agent.config.replace(**changes)
    reloadable(one, lambda: config)
    answer = await one.put("/v1/agent/reload")
    assert (answer.status, answer.text) == (200, "")
    named = answer.headers.get("x-restart-needed", "")
    return named.split(", ") if named else []


def names(one: TestAgent) -> set[str]:
    return {member.name for member in one.agent.cluster.members()}


# What changes


async def test_an_unchanged_configuration_names_nothing_and_changes_nothing() -> None:
    async with running() as one:
        before, version = one.agent.config, one.agent.cluster.members_version

        assert await reload(one) == []

        assert one.agent.config == before
        assert one.agent.cluster.members_version == version


async def test_http_rules_and_limits_are_reloaded() -> None:
    async with running() as one:
        held = await asyncio.open_connection("127.0.0.1", one.port)
        # Before it has asked for something, it would have to give its place to the next one.
        held[1].write(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
        await held[0].readuntil(b"Consul Agent")
        assert (
            await reload(
                one,
                strict_http_methods=True,
                limits=Limits(http_max_conns_per_client=1),
                http_config=HttpConfig(response_headers={"X-Ours": "1"}),
            )
            == []
        )

        refused = await one.get("/v1/agent/self")
        held[1].close()
        await eventually(lambda: len(one.http.gate) == 0)
        answer = await one.get("/v1/agent/force-leave/nobody")

    assert refused.status == 429
    assert (answer.status, answer.headers["x-ours"]) == (405, "1")


async def test_the_reconnect_timeout_of_each_pool_is_reloaded() -> None:
    async with running(**WAN) as one:
        changes = {"reconnect_timeout": 9 * HOURS, "reconnect_timeout_wan": 10 * HOURS}
        assert await reload(one, **changes) == []

        assert one.agent.wan is not None
        pools = (one.agent.lan, one.agent.wan)
        assert [pool.cluster.node.members.reconnect_timeout for pool in pools] == [
            9 * HOURS,
            10 * HOURS,
        ]


async def test_tokens_and_signal_settings_are_reloaded() -> None:
    async with running() as one:
        changes: dict[str, Any] = {
            "acl_token": "t0psecret",
            "rpc_auth": "0ther-secret",
            "leave_on_terminate": False,
            "skip_leave_on_interrupt": True,
            "strict_merge": True,
            "retry_max": 7,
            "retry_interval": 5.0,
        }
        assert await reload(one, **changes) == []

        assert one.agent.config == one.agent.config.replace(**changes)
        assert "secret" not in (await one.get("/v1/agent/self")).text


@pytest.mark.parametrize("key", ["start_join", "retry_join"])
async def test_new_addresses_are_joined_at_once_even_with_existing_members(key: str) -> None:
    async with running("one") as one, running("two") as two, running("three") as three:
        await one.agent.join(three.gossip)

        assert await reload(one, **{key: (two.gossip,)}) == []

        await eventually(lambda: names(one) == {"one", "two", "three"})
        assert one.agent.seeds.addresses == (two.gossip,)


async def test_new_servers_are_joined_in_the_wan_pool() -> None:
    async with running("one", **WAN) as one, running("two", datacenter="dc2", **WAN) as two:
        assert await reload(one, start_join_wan=(two.wan_gossip,)) == []

        await eventually(lambda: one.agent.datacenters() == ["dc1", "dc2"])


async def test_unreachable_new_addresses_are_logged(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with running() as one:
        assert await reload(one, start_join=(NOWHERE,), retry_max=1) == []

        await eventually(lambda: "new addresses do not answer" in caplog.text)
        assert not one.agent.finished.done()


async def test_a_running_retry_join_restarts_with_the_new_addresses() -> None:
    settings: dict[str, Any] = {"retry_join": (NOWHERE,), "retry_interval": 600.0}
    async with running("two") as two, running("one", **settings) as one:
        await one.agent.join_configured()
        await eventually(lambda: one.agent.seeds.isolated)

        assert await reload(one, retry_join=(two.gossip,)) == []

        await eventually(lambda: names(one) == {"one", "two"})
        assert not one.agent.seeds.isolated


async def test_a_running_retry_join_uses_the_new_retry_max() -> None:
    async with running(retry_join=(NOWHERE,), retry_interval=600.0) as one:
        await one.agent.join_configured()
        await eventually(lambda: one.agent.seeds.isolated)

        assert await reload(one, retry_interval=0.01, retry_max=2) == []

        await eventually(one.agent.finished.done)
        assert one.agent.finished.result() == 1


async def test_a_reload_during_the_initial_join_leaves_one_retry_loop() -> None:
    async with running("two") as two, running("one", start_join=(two.gossip,)) as one:
        joining = asyncio.ensure_future(one.agent.join_configured())
        assert await reload(one, retry_join=(two.gossip, NOWHERE)) == []
        await joining

        await eventually(lambda: names(one) == {"one", "two"})
        joiner = one.agent.cluster.joiner
        await eventually(lambda: not internals.joiner_calls(joiner))
        assert len(internals.joiner_tasks(joiner)) == 1


# What needs a restart


async def test_settings_that_need_a_restart_are_kept_and_listed_without_secrets(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with running() as one:
        before = one.agent.config
        key = "MTIzNDU2Nzg5MDEyMzQ1Ng=="

        named = await reload(
            one,
            datacenter="east",
            encrypt=key,
            ports=replace(before.ports, http=1),
            gossip_lan=GossipTuning(probe_interval=2.0),
            log_level="ERR",
        )

        assert named == ["datacenter", "ports.http", "encrypt", "gossip_lan.probe_interval"]
        assert one.agent.config == before.replace(log_level="ERR")
        assert "keys=datacenter,ports.http,encrypt,gossip_lan.probe_interval" in caplog.text
        assert key not in caplog.text


# Mistakes


async def test_tags_that_the_pool_refuses_change_nothing_at_all(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def refuse(_tags: object) -> None:
        raise ConfigError("tags take 513 bytes, more than 512")

    async with running(**WAN) as one:
        before, seeds = one.agent.config, one.agent.seeds.settings
        kept_for = one.agent.cluster.node.members.reconnect_timeout
        config = before.replace(
            tags={"x": "y"},
            retry_join=(NOWHERE,),
            reconnect_timeout=9 * HOURS,
            strict_http_methods=True,
        )
        reloadable(one, lambda: config)
        monkeypatch.setattr(one.agent.cluster, "set_tags", refuse)

        answer = await one.put("/v1/agent/reload")

        assert (answer.status, answer.text) == (500, "tags take 513 bytes, more than 512")
        assert (one.agent.config, one.agent.seeds.settings) == (before, seeds)
        assert one.agent.cluster.node.members.reconnect_timeout == kept_for
        assert one.agent.wan is not None
        assert "x" not in one.agent.wan.cluster.local_member().tags
        assert (await one.get("/v1/agent/force-leave/nobody")).status == 200


async def test_reloaded_settings_are_validated_against_retained_ones() -> None:
    async with running(rpc_addr="0.0.0.0:7373", rpc_auth="s3cret-key") as one:
        config = one.agent.config.replace(rpc_addr="127.0.0.1:7373", rpc_auth="", log_level="ERR")

        with pytest.raises(ConfigError, match="rpc_auth"):
            await take_over(one.agent, config)

        assert (one.agent.config.rpc_auth, one.agent.config.log_level) == ("s3cret-key", "WARN")


async def test_a_leaving_agent_rejects_a_reload() -> None:
    async with running() as one:
        await one.agent.leave()
        before = one.agent.config

        with pytest.raises(GossipError, match="the agent is leaving"):
            await take_over(one.agent, before.replace(tags={"a": "b"}))

        assert one.agent.config == before
        assert one.agent.cluster.local_member().status is MemberStatus.LEFT


async def test_without_a_configuration_to_read_a_reload_says_so() -> None:
    async with running() as one:
        answer = await one.put("/v1/agent/reload")

    assert (answer.status, answer.text) == (500, "there is no configuration to read again")


# Several at once


async def test_concurrent_reloads_are_serialised_and_the_last_read_wins() -> None:
    async with running() as one:
        reading, go_on = threading.Lock(), threading.Event()
        numbers = iter(range(1, 9))

        def read() -> AgentConfig:
            assert reading.acquire(blocking=False), "two read at once"
            try:
                assert go_on.wait(10)
                return one.agent.config.replace(tags={"n": str(next(numbers))})
            finally:
                reading.release()

        reloadable(one, read)
        asking = asyncio.gather(*(one.put("/v1/agent/reload") for _ in range(8)))
        await eventually(lambda: len(one.http.dispatcher.writes) == 8)
        go_on.set()
        answers = await asking

        assert [answer.status for answer in answers] == [200] * 8
        assert one.agent.config.tags == {"n": "8"}
        assert one.agent.cluster.local_member().tags["n"] == "8"


async def test_a_reload_goes_on_without_its_client() -> None:
    async with running() as one:
        begun, go_on = threading.Event(), threading.Event()
        config = one.agent.config.replace(tags={"a": "b"})

        def read() -> AgentConfig:
            begun.set()
            assert go_on.wait(10)
            return config

        reloadable(one, read)
        asking = asyncio.ensure_future(one.put("/v1/agent/reload"))
        await eventually(begun.is_set)
        asking.cancel()
        await asyncio.gather(asking, return_exceptions=True)
        await eventually(lambda: len(one.http.gate) == 0)
        go_on.set()

        await eventually(lambda: one.agent.config == config)


# A process


def test_sighup_reloads_and_updates_the_signal_settings(tmp_path: Path) -> None:
    settings = tmp_path / "settings.json"
    settings.write_text('{"retry_join": ["127.0.0.1:1"], "log_level": "INFO"}')
    with started(*client(tmp_path, f"-config-file={settings}")) as agent:
        agent.until("join failed attempt=1")
        with started("-bind=127.0.0.1", f"-data-dir={tmp_path / 'two'}", "-node=two") as two:
            two.until("Log data")
            changes = {
                "retry_join": [f"127.0.0.1:{two.lan_port}"],
                "leave_on_terminate": False,
                "acl_token": "t0psecret",
                "log_level": "DEBUG",
                "ports": {"dns": 8600},
            }
            settings.write_text(json.dumps(changes))
            agent.process.send_signal(signal.SIGHUP)
            agent.until(r"keys=ports\.dns$")
            agent.until("joined nodes=1 attempt=1")
            agent.get("/v1/agent/self?name=t0psecret")
            agent.until("url=.*name=<hidden>")

            settings.unlink()
            agent.process.send_signal(signal.SIGHUP)
            agent.until("configuration not read again .*No such file")
            settings.symlink_to(settings)
            agent.process.send_signal(signal.SIGHUP)
            agent.until("configuration not read again .*symbolic links")

            code, out, err = agent.end(signal.SIGTERM)
    assert (code, err) == (0, "")
    assert "leaving the pool" not in out
    assert "t0psecret" not in "\n".join([*agent.lines, out])


def test_other_signals_do_not_wait_for_a_reload(tmp_path: Path) -> None:
    settings = tmp_path / "settings.json"
    settings.write_text("{}")
    with started(*client(tmp_path, f"-config-file={settings}")) as agent:
        agent.until("Log data")
        settings.unlink()
        os.mkfifo(settings)  # nobody writes to it, so nobody can read it
        agent.process.send_signal(signal.SIGHUP)
        writer = open_when_read(settings)
        agent.process.send_signal(signal.SIGTERM)
        agent.until("leaving the pool")
        os.write(writer, b"{}")
        os.close(writer)

        assert agent.end()[0] == 0


def open_when_read(fifo: Path) -> int:
    """Open a FIFO for writing once it has a reader."""
    deadline = time.monotonic() + 20
    while True:
        try:
            return os.open(fifo, os.O_WRONLY | os.O_NONBLOCK)
        except OSError as error:
            if error.errno != errno.ENXIO or time.monotonic() > deadline:
                raise
            time.sleep(0.01)


def test_identical_handlers_are_named_at_the_start_and_at_a_reload(tmp_path: Path) -> None:
    settings = tmp_path / "settings.json"
    settings.write_text('{"event_handlers": ["user:a=true", "user:a=true", "user:b=true"]}')
    flags = f"-config-file={settings}", f"-config-dir={tmp_path / 'more'}"
    (tmp_path / "more").mkdir()
    with started(*client(tmp_path, *flags)) as agent:
        agent.until("2 identical handlers for 'user:a'")
        (tmp_path / "more" / "copy.json").write_text('{"event_handlers": ["user:b=true"]}')
        agent.process.send_signal(signal.SIGHUP)
        agent.until("configuration read again")
        _, out, _ = agent.end(signal.SIGTERM)
    log = "\n".join([*agent.lines, out])
    assert [log.count(f"identical handlers for 'user:{name}'") for name in "ab"] == [1, 1]


def test_a_reload_logs_each_warning_once(tmp_path: Path) -> None:
    settings = tmp_path / "settings.json"
    settings.write_text('{"ui": false}')
    with started(*client(tmp_path, f"-config-file={settings}")) as agent:
        agent.until("no effect here: ui ")
        settings.write_text('{"recursors": ["127.0.0.1"]}')
        for _ in range(2):
            agent.process.send_signal(signal.SIGHUP)
            agent.until("configuration read again")
        _, out, _ = agent.end(signal.SIGTERM)
    assert "\n".join([*agent.lines, out]).count("no effect here: recursors") == 1


async def test_wan_seeds_wait_for_the_restart_that_makes_a_client_a_server() -> None:
    async with running() as one:
        restart = await reload(one, **WAN, retry_join_wan=(NOWHERE,), log_level="DEBUG")

        assert {"server", "retry_join_wan"} <= set(restart)
        assert (one.agent.config.retry_join_wan, one.agent.config.log_level) == ((), "DEBUG")


async def test_a_reload_warns_of_a_short_reconnect_timeout(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with running() as one:
        await reload(one, reconnect_timeout=9 * HOURS)
        assert "is reaped too" not in caplog.text
        await reload(one, reconnect_timeout=1 * HOURS)
        assert "is reaped too" in caplog.text


async def test_a_reload_joins_through_a_new_command(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO")
    async with running("a") as a, running("b") as b:
        assert await reload(a, start_join=(f"exec=echo {b.gossip}",)) == []

        await eventually(lambda: "joined through new addresses nodes=1" in caplog.text)
        assert a.agent.cluster.member("b")
