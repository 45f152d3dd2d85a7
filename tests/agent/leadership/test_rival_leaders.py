"""When two bootstrap servers meet, one leads, and no client gets a partial response."""

import asyncio
import errno
import json
import logging
import time
from pathlib import Path
from typing import Any
lazy from contextlib import AbstractAsyncContextManager

import pytest

from agent.config.schema import Ports
from agent.leadership.record import load_record
from gossip.events import MemberStatus
from tests.support.agents import HASTY, TestAgent, eventually, running
from tests.support.forwarding import SERVER, join
lazy from agent.model.tags import Claim

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]

FAILED = MemberStatus.FAILED
SOON = 2.0
"""Seconds allowed for a rival to step down."""
WEB = {"Node": "ext", "Address": "10.0.0.9", "Service": {"Service": "web"}}


def leading(name: str, folder: Path, **settings: Any) -> AbstractAsyncContextManager[TestAgent]:
    """A bootstrap server whose files survive a restart."""
    own = {"datacenter": "dc1", "bootstrap": True, "pool": HASTY, "data_dir": str(folder / name)}
    return running(name, **SERVER | own | settings)


def again(agent: TestAgent) -> dict[str, Any]:
    """Settings that restart a server at its previous address."""
    _, port = agent.agent.cluster.local_address
    return {"ports": Ports(http=0, serf_lan=port, serf_wan=agent.agent.wan_port, server=0)}


def claim_of(agent: TestAgent) -> Claim:
    assert agent.agent.leading is not None
    return agent.agent.leading.claim


def status_of(agent: TestAgent, name: str) -> MemberStatus | None:
    """A member's status as an agent sees it."""
    member = agent.agent.cluster.member(name)
    return member.status if member else None


async def stop(agent: TestAgent) -> None:
    """Stop an agent before the end of its block."""
    await agent.http.close()
    await agent.listener.close()
    await agent.agent.stop()


async def register(agent: TestAgent, name: str) -> tuple[int, str]:
    answer = await agent.put(
        "/v1/catalog/register", json.dumps(WEB | {"Service": {"Service": name}}).encode()
    )
    return answer.status, answer.text


async def knows(agent: TestAgent, name: str) -> bool:
    answer = await agent.get(f"/v1/catalog/service/{name}")
    assert answer.status == 200, answer.text
    return [row["Node"] for row in answer.json] == ["ext"]


async def address(agent: TestAgent) -> Any:
    return (await agent.get("/v1/status/leader")).json


async def one_leads(leader: TestAgent, *others: TestAgent) -> None:
    """Wait until all agents name this leader."""
    wanted = f"127.0.0.1:{leader.server_port}"

    async def agreed() -> bool:
        return {await address(agent) for agent in (leader, *others)} == {wanted}

    await eventually(agreed, within=SOON)


async def noted(agent: TestAgent, leader: str) -> None:
    """Wait until a restart of this agent would find the leader that it follows."""
    path = Path(agent.agent.config.data_dir) / "leadership.json"

    def is_noted() -> bool:
        record = load_record(path)
        return record is not None and record.leader == leader

    await eventually(is_noted, within=SOON)


@pytest.mark.promise("One server leads each datacenter.")
@pytest.mark.parametrize("newer_joins", [True, False])
async def test_the_longest_serving_leader_wins(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, *, newer_joins: bool
) -> None:
    async with (
        leading("zoe", tmp_path) as old,
        leading("abe", tmp_path) as new,
        running("web", datacenter="dc1") as web,
    ):
        await join(web, new)
        assert await register(old, "before") == (200, "true")
        assert await register(new, "lost") == (200, "true")
        await (join(new, old) if newer_joins else join(old, new))
        await one_leads(old, new, web)
        for _ in range(20):
            for agent in (old, new, web):
                assert await knows(agent, "before")
                assert not await knows(agent, "lost")
        for agent in (old, new, web):
            assert await register(agent, f"at-{agent.name}") == (200, "true")
            assert old.store.catalog.instances(f"at-{agent.name}")
        for agent in (old, new, web):
            peers = (await agent.get("/v1/status/peers")).json
            assert peers == [f"127.0.0.1:{one.server_port}" for one in (old, new)]
        for agent, leads in ((old, "true"), (new, "false")):
            assert (await agent.get("/v1/agent/self")).json["Stats"]["consul"]["leader"] == leads
        (line,) = [r.getMessage() for r in caplog.records if r.levelno == logging.ERROR]
        assert "has stepped down, because another one leads" in line
        assert f"leader=zoe catalog={tmp_path}/abe/catalog.db" in line


async def test_agents_register_their_services_with_the_winner(tmp_path: Path) -> None:
    async with (
        leading("old", tmp_path) as old,
        leading("new", tmp_path) as new,
        running("web", datacenter="dc1") as web,
    ):
        await join(web, new)
        for agent in (new, web):
            body = json.dumps({"Name": f"on-{agent.name}"}).encode()
            assert (await agent.put("/v1/agent/service/register", body)).status == 200
            await eventually(lambda n=agent.name: new.store.catalog.instances(f"on-{n}"))
        await join(old, new)
        for agent in (new, web):
            await eventually(lambda n=agent.name: old.store.catalog.instances(f"on-{n}"))


async def test_clients_that_ask_during_the_change_get_an_answer_or_an_error(tmp_path: Path) -> None:
    async with leading("old", tmp_path) as old, leading("new", tmp_path) as new:
        for agent in (old, new):
            assert await register(agent, "web") == (200, "true")
        before = (await new.get("/v1/catalog/service/none")).index
        waiting = asyncio.ensure_future(
            new.get(f"/v1/catalog/service/none?index={before}&wait=60s")
        )
        await eventually(lambda: new.store.watch.waiting == 1)
        done, seen, written = asyncio.Event(), [], []

        async def ask() -> None:
            while not done.is_set():
                answer = await new.get("/v1/catalog/service/web")
                seen.append(answer.status)
                assert answer.status == 500 or len(answer.json) == 1

        async def write() -> None:
            while not done.is_set():
                led, name = new.agent.leads, f"w{len(written)}"
                status, _ = await register(new, name)
                assert status in {200, 500}
                written.append((name, status == 200 and not led))

        working = asyncio.gather(ask(), write())
        await join(new, old)
        await one_leads(old, new)
        count = len(written)
        await eventually(lambda: len(written) > count + 2)
        done.set()
        await working
        assert 200 in seen
        confirmed = [name for name, reached_the_leader in written if reached_the_leader]
        assert confirmed
        assert all(old.store.catalog.instances(name) for name in confirmed)
        answer = await waiting
        assert (answer.status, answer.text) == (
            500,
            "this server does not lead its datacenter, old does",
        )
        # An index from the abandoned catalog does not block its client.
        async with asyncio.timeout(5):
            answer = await new.get("/v1/catalog/service/web?index=999999&wait=60s")
        assert (answer.status, len(answer.json)) == (200, 1)


async def test_leader_and_follower_keep_their_roles_after_a_restart(tmp_path: Path) -> None:
    async with leading("old", tmp_path) as old:
        claim = claim_of(old)
        async with leading("new", tmp_path) as new:
            await join(new, old)
            await one_leads(old, new)
            await noted(new, "old")
        async with leading("new", tmp_path, **again(new)) as new:
            assert not new.agent.leads  # not even before it has found the pool
            await join(new, old)
            await one_leads(old, new)
            assert await register(new, "web") == (200, "true")
            async with leading("third", tmp_path) as third:
                await join(third, old)
                await one_leads(old, third)
            await eventually(lambda: status_of(old, "third") is FAILED)
            new_port = new.gossip
            back = again(old)
            await stop(old)
            await eventually(lambda: status_of(new, "old") is FAILED)
            # The leader may only be partitioned, so it is not replaced.
            assert await register(new, "lost") == (500, "No cluster leader")
            assert (await address(new), (await new.get("/v1/status/peers")).json) == ("", [])
            async with leading("old", tmp_path, **back) as old_again:
                assert await knows(old_again, "web")
                await old_again.agent.join(new_port)
                await one_leads(old_again, new)
                assert claim_of(old_again) == claim
                assert await knows(new, "web")


async def test_when_the_leader_leaves_the_other_one_leads_with_a_higher_term(
    tmp_path: Path,
) -> None:
    async with leading("old", tmp_path) as old, leading("new", tmp_path) as new:
        await join(new, old)
        await one_leads(old, new)
        claim = claim_of(old)
        back = again(old)
        await old.agent.leave()
        await eventually(lambda: new.agent.leads, within=SOON)
        assert claim_of(new).term == claim.term + 1
        assert await register(new, "web") == (200, "true")
        assert (await old.get("/v1/catalog/service/web")).status == 500
        await stop(old)
        # The former leader follows, although its line is equally old.
        async with leading("old", tmp_path, **back) as old_again:
            assert not old_again.agent.leads
            await join(old_again, new)
            await one_leads(new, old_again)
            assert await knows(old_again, "web")


async def test_a_failed_leader_is_replaced_after_force_leave(tmp_path: Path) -> None:
    async with leading("old", tmp_path) as old, leading("new", tmp_path) as new:
        await join(new, old)
        await one_leads(old, new)
        await noted(new, "old")
        await stop(old)
        await eventually(lambda: status_of(new, "old") is FAILED)
        assert await register(new, "web") == (500, "No cluster leader")
        assert (await new.put("/v1/agent/force-leave/old")).status == 200
        await eventually(lambda: new.agent.leads, within=SOON)
        assert await register(new, "web") == (200, "true")


async def test_force_leave_at_a_client_replaces_a_leader_not_seen_since_the_restart(
    tmp_path: Path,
) -> None:
    async with leading("old", tmp_path) as old, leading("new", tmp_path) as new:
        await join(new, old)
        await noted(new, "old")
    async with leading("new", tmp_path) as new, running("client", datacenter="dc1") as client:
        await join(client, new)
        assert (await client.put("/v1/agent/force-leave/old")).status == 200
        await eventually(lambda: new.agent.leads)


async def test_a_follower_saves_its_leader_once_the_disk_works_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("agent.leadership.leader.SAVE_INTERVAL", 0.05)

    def fail(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    async with leading("old", tmp_path) as old, leading("new", tmp_path) as new:
        with monkeypatch.context() as full:
            full.setattr("agent.leadership.leader.save_record", fail)
            await join(new, old)
            await eventually(lambda: "cannot save the leadership record" in caplog.text)
        await noted(new, "old")


async def test_force_leave_works_on_a_leader_not_seen_since_the_restart(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with leading("old", tmp_path) as old, leading("new", tmp_path) as new:
        await join(new, old)
        await one_leads(old, new)
        await noted(new, "old")
    async with leading("new", tmp_path) as new:
        assert "run force-leave with its name here leader=old" in caplog.text
        assert await register(new, "web") == (500, "No cluster leader")
        assert (await new.put("/v1/agent/force-leave/other")).status == 200
        assert not new.agent.leads
        assert (await new.put("/v1/agent/force-leave/old")).status == 200
        await eventually(lambda: new.agent.leads, within=SOON)
        assert await register(new, "web") == (200, "true")


async def test_a_clock_that_jumps_back_changes_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    now = time.time()
    async with leading("old", tmp_path) as old:
        claim = claim_of(old)
    monkeypatch.setattr("agent.leadership.leader.time.time", lambda: now - 10 * 365 * 86400)
    async with leading("old", tmp_path) as old:
        assert claim_of(old) == claim


async def test_a_server_in_development_mode_leads_no_datacenter_that_it_joins(
    tmp_path: Path,
) -> None:
    async with (
        running("dev", datacenter="dc1", **SERVER | {"dev": True, "data_dir": ""}) as dev,
        leading("new", tmp_path) as new,
    ):
        await join(dev, new)
        await one_leads(new, dev)
        claim, back = claim_of(new), again(new)
        await new.agent.leave()
        await eventually(lambda: dev.agent.leads, within=SOON)
        await stop(new)
        async with leading("new", tmp_path, **back) as new_again:
            assert claim_of(new_again) == claim
            await join(new_again, dev)
            await one_leads(new_again, dev)


async def test_the_successor_wins_after_a_partition(tmp_path: Path) -> None:
    async with leading("old", tmp_path) as old, leading("new", tmp_path) as new:
        await join(new, old)
        await one_leads(old, new)
        await noted(new, "old")
        assert await register(old, "before") == (200, "true")
        old_again, new_again = again(old), again(new)
        await stop(old)
        await eventually(lambda: status_of(new, "old") is FAILED)
        assert (await new.put("/v1/agent/force-leave/old")).status == 200
        await eventually(lambda: new.agent.leads, within=SOON)
        assert await register(new, "after") == (200, "true")
    # The other side keeps leading and accepting writes until the partition heals.
    async with leading("old", tmp_path, **old_again) as old:
        assert await knows(old, "before")
        assert await register(old, "lost") == (200, "true")
        async with leading("new", tmp_path, **new_again) as new:
            assert new.agent.leads
            await join(new, old)
            await one_leads(new, old)
            for agent in (new, old):
                assert await knows(agent, "after")
                assert not await knows(agent, "lost")


async def test_a_blocking_query_that_began_at_the_other_leader_is_answered_at_once(
    tmp_path: Path,
) -> None:
    async with leading("old", tmp_path) as old, leading("new", tmp_path) as new:
        assert await register(old, "web") == (200, "true")
        for number in range(9):
            assert await register(new, f"n{number}") == (200, "true")
        assert await register(new, "web") == (200, "true")
        index = (await new.get("/v1/catalog/service/web")).index
        for number in range(20):
            assert await register(old, f"o{number}") == (200, "true")
        assert (await old.get("/v1/catalog/service/web")).index < index < old.store.index
        await join(new, old)
        await one_leads(old, new)
        async with asyncio.timeout(5):
            answer = await new.get(f"/v1/catalog/service/web?index={index}&wait=60s")
        assert answer.index > index
