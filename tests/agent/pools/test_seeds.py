"""Seeds: joining through them, and finding the pool again."""

import asyncio
import logging
from contextlib import AsyncExitStack
from typing import Any
lazy from pathlib import Path

import pytest

from agent.config.schema import Ports
from tests.support.agents import HASTY, TestAgent, eventually, running

pytestmark = pytest.mark.slow


async def isolated(agent: TestAgent) -> str:
    return str((await agent.get("/v1/agent/self")).json["Stats"]["agent"]["isolated"])


@pytest.mark.virtual_time
async def test_r17_an_isolated_node_reports_it_and_rejoins_through_its_seeds(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with AsyncExitStack() as stack:
        async with running("a") as a:
            port = a.agent.cluster.local_address[1]
            b = await stack.enter_async_context(running("b", retry_join=(a.gossip,), pool=HASTY))
            await b.agent.join_configured()
            await eventually(lambda: len(b.agent.cluster.members()) == 2)
            assert await isolated(b) == "false"
        await eventually(lambda: b.agent.seeds.isolated, within=20)
        assert await isolated(b) == "true"
        await eventually(lambda: "no other member is alive, trying seeds=" in caplog.text)
        # Serf itself would wait for its reconnect interval of 30 s.
        await stack.enter_async_context(running("another", ports=Ports(http=0, serf_lan=port)))

        async def found() -> bool:
            return await isolated(b) == "false"

        await eventually(found)
        assert "another" in {member.name for member in b.agent.cluster.members()}


async def test_r17_an_unreachable_seed_means_isolation_but_our_own_address_does_not(
    caplog, ports
) -> None:
    caplog.set_level(logging.INFO, "agent.lan")
    settings: dict[str, Any] = {"retry_join": ("127.0.0.1:1",), "retry_interval": 60}
    async with running("a", **settings) as a:
        assert await isolated(a) == "false"
        await a.agent.join_configured()
        await eventually(lambda: a.agent.seeds.isolated)
    port = ports.take()
    own = f"127.0.0.1:{port}"
    async with running("b", ports=Ports(http=0, serf_lan=port), retry_join=(own,)) as b:
        await b.agent.join_configured()
        await eventually(lambda: "no other member found yet" in caplog.text)
        assert not b.agent.seeds.isolated


@pytest.mark.virtual_time
async def test_r17_a_restarted_agent_that_finds_nobody_of_its_last_run_is_isolated(
    tmp_path: Path,
) -> None:
    async with running("a", pool=HASTY) as a:
        async with running("b", data_dir=str(tmp_path)) as b:
            await b.agent.join(a.gossip)
            await eventually(lambda: b"alive: a " in snapshot_of(tmp_path))
        async with running("b", data_dir=str(tmp_path)) as b:
            await eventually(lambda: len(b.agent.cluster.members()) == 2)
            assert await isolated(b) == "false"
            port = a.agent.cluster.local_address[1]
    async with running("b", data_dir=str(tmp_path)) as b:
        assert await isolated(b) == "true"
        async with running("a", ports=Ports(http=0, serf_lan=port)):
            await eventually(lambda: not b.agent.seeds.isolated)


async def test_r16_seeds_and_the_members_of_the_last_run_are_both_tried(tmp_path: Path) -> None:
    (tmp_path / "serf").mkdir()
    settings: dict[str, Any] = {"data_dir": str(tmp_path), "retry_interval": 0.05}
    async with running("seed") as seed, running("known") as known:
        snapshot_file(tmp_path).write_text(f"alive: known {known.gossip}\n")
        async with running("b", retry_join=(seed.gossip,), **settings) as b:
            await b.agent.join_configured()
            await eventually(lambda: len(b.agent.cluster.members()) == 3)
        assert known.agent.cluster.node.members.get("seed") is not None


@pytest.mark.virtual_time
async def test_r16_clients_with_another_live_seed_promptly_find_a_server_that_returns() -> None:
    async with AsyncExitStack() as stack:
        other = await stack.enter_async_context(running("other"))
        async with running("server", server=True) as server:
            ports = Ports(http=0, serf_lan=server.agent.cluster.local_address[1])
            seeds = (server.gossip, other.gossip)
            client = await stack.enter_async_context(running("client", retry_join=seeds))
            await client.agent.join_configured()
            await eventually(lambda: len(other.agent.cluster.members()) == 3)
            joiner = client.agent.cluster.joiner
            assert not joiner.is_wanting()
            await server.agent.leave()
        await eventually(joiner.is_wanting)

        async with running("server", server=True, ports=ports) as server:
            await eventually(lambda: len(server.agent.cluster.members()) == 3)
            await eventually(lambda: not joiner.is_wanting())


@pytest.mark.virtual_time
async def test_r17_a_late_seed_is_joined_between_the_attempts_of_the_default_interval(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with running("seed") as seed:
        address, port = seed.gossip, seed.agent.cluster.local_address[1]
    async with running("a", retry_join=(address,), retry_max=2) as a:
        await a.agent.join_configured()
        await eventually(lambda: "join failed attempt=1" in caplog.text)

        async with running("seed", ports=Ports(http=0, serf_lan=port)):
            await eventually(lambda: a.agent.cluster.member("seed") is not None)
            assert not a.agent.seeds.isolated


@pytest.mark.virtual_time
@pytest.mark.parametrize("is_joined", [False, True])
async def test_only_an_agent_that_is_alone_warns_of_seeds_that_are_gone(
    is_joined: bool, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG, "agent")

    def levels() -> list[str]:
        return [one.levelname for one in caplog.records if "join failed" in one.getMessage()]

    async with running("other") as other:
        async with running("seed") as seed:
            address = seed.gossip
        async with running("a", retry_join=(address,), retry_interval=1.0) as a:
            if is_joined:
                await a.agent.join(other.gossip)
            await a.agent.join_configured()
            await eventually(lambda: len(levels()) >= 3)

    assert levels()[:3] == (["INFO", "DEBUG", "DEBUG"] if is_joined else ["WARNING"] * 3)


@pytest.mark.virtual_time
async def test_a_restarted_agent_warns_of_its_seeds_once_its_earlier_members_have_had_time(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "agent")
    async with running("seed") as seed:
        address = seed.gossip
    snapshot_file(tmp_path).parent.mkdir()
    snapshot_file(tmp_path).write_text(f"alive: earlier {address}\n")
    async with running("a", data_dir=str(tmp_path), retry_join=(address,), retry_interval=1.0) as a:
        await a.agent.join_configured()
        await eventually(lambda: "join failed attempt=2" in caplog.text)

    levels = [one.levelname for one in caplog.records if "join failed" in one.getMessage()]
    assert levels[:2] == ["INFO", "WARNING"]


def snapshot_file(data_dir: Path) -> Path:
    return data_dir / "serf" / "local.snapshot"


def snapshot_of(data_dir: Path) -> bytes:
    return snapshot_file(data_dir).read_bytes()


@pytest.mark.parametrize("has_history", [False, True])
async def test_a_late_seed_gives_its_earlier_events_only_to_a_member_with_history(
    has_history: bool,
) -> None:
    async with running("pool") as pool, running("late") as late:
        if has_history:
            async with running("friend") as friend:
                await late.agent.join(friend.gossip)
                await friend.agent.leave()
        await pool.agent.user_events.sender.fire("earlier")  # a request to join can be the entry
        await late.agent.join(late.gossip)  # a shared list of seeds, of which only its own answers
        late.agent.cluster.joiner.keep([pool.gossip])
        await eventually(lambda: late.agent.cluster.member("pool") is not None)
        await pool.agent.user_events.sender.fire("later")
        await eventually(lambda: bool(late.agent.events.recent("later")))

        assert bool(late.agent.events.recent("earlier")) == has_history


@pytest.mark.virtual_time
@pytest.mark.parametrize("setting", ["retry_join", "start_join", None])
async def test_a_newcomer_skips_the_old_events_of_a_member_that_dials_it_first(
    setting: str | None,
) -> None:
    async with running("pool") as pool:
        await pool.agent.user_events.sender.fire("old")
        await asyncio.sleep(0.1)  # or it would be fired at the very instant of the start
        settings: dict[str, Any] = {setting: (pool.gossip,)} if setting else {}
        async with running("new", **settings) as new:
            await pool.agent.join(new.gossip)
            await eventually(lambda: new.agent.cluster.internals.has_joined)
            await new.agent.join_configured()
            await pool.agent.user_events.sender.fire("later")
            await eventually(lambda: bool(new.agent.events.recent("later")))

            assert not new.agent.events.recent("old")


async def test_a_newcomer_that_is_joined_while_it_starts_still_skips_old_events() -> None:
    async with running("pool") as pool, running("other") as other:
        await pool.agent.user_events.sender.fire("old")
        async with running("new", start_join=(pool.gossip,)) as new:
            await other.agent.join(new.gossip)
            await new.agent.join_configured()
            await pool.agent.user_events.sender.fire("later")
            await eventually(lambda: bool(new.agent.events.recent("later")))

            assert not new.agent.events.recent("old")


@pytest.mark.virtual_time
async def test_an_address_of_start_join_is_joined_again_when_a_new_member_has_it() -> None:
    async with AsyncExitStack() as stack:
        async with running("a") as a:
            port = a.agent.cluster.local_address[1]
            b = await stack.enter_async_context(running("b", start_join=(a.gossip,)))
            await b.agent.join_configured()
            await a.agent.leave()
        async with running("another", ports=Ports(http=0, serf_lan=port)):
            await eventually(lambda: b.agent.cluster.member("another"), within=60)
