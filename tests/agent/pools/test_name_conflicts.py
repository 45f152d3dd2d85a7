"""Of two agents whose names differ only in case, the second is rejected."""

import json
import logging
import uuid
from typing import Any
lazy from collections.abc import Sequence

import pytest

from agent.config.schema import Ports
from agent.local.anti_entropy import schedule
from agent.pools.names import Identities
from gossip.events import MemberStatus
from simulations.local.ports import Ports as LeasedPorts
from tests.support.agents import HASTY, TestAgent, eventually, running
from tests.support.forwarding import server
lazy from gossip.events import Member

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    """The schedule itself is tested in virtual time."""
    monkeypatch.setattr(schedule, "SERVER_INTERVAL", 0.05)
    monkeypatch.setattr(schedule, "RETRY_INTERVAL", 0.05)


async def has_db(agent: TestAgent, lead: TestAgent) -> None:
    """Register a service at an agent, and see it in the catalog."""
    body = json.dumps({"Name": "db", "Port": 5432}).encode()
    assert (await agent.put("/v1/agent/service/register", body)).status == 200
    await eventually(lambda: rows(lead) == [(agent.name, agent.agent.node_id, 5432)])
    await eventually(lambda: status(lead, agent.name) == "passing")


def rows(lead: TestAgent) -> list[tuple[str, str, int]]:
    return [
        (one.node.node, one.node.id, one.service.port) for one in lead.store.catalog.instances("db")
    ]


def on_nodes(lead: TestAgent) -> dict[tuple[str, str], set[str]]:
    """The services on each node but the leader's."""
    catalog = lead.store.catalog
    return {
        (node.node, node.id): set(known.services)
        for node in catalog.nodes()
        if node.node != lead.name and (known := catalog.node(node.node))
    }


def status(lead: TestAgent, node: str) -> str | None:
    check = lead.store.catalog.check(node, "serfHealth")
    return None if check is None else check.status


def names(agent: TestAgent, *, wan: bool = False) -> set[str]:
    pool = agent.agent.wan if wan else agent.agent.lan
    assert pool is not None
    return {member.name for member in pool.cluster.members() if member.status is MemberStatus.ALIVE}


@pytest.mark.promise(
    "An agent whose name another member has, in whatever letter case, does not join."
)
@pytest.mark.parametrize("newcomer_asks", [True, False])
@pytest.mark.parametrize("through", ["lead", "web1"])
async def test_a_name_in_another_spelling_is_refused_on_both_sides(
    caplog: pytest.LogCaptureFixture, *, newcomer_asks: bool, through: str
) -> None:
    async with (
        server("lead", "dc1", bootstrap=True) as lead,
        running("web1", datacenter="dc1") as web1,
        running("WEB1", datacenter="dc1") as newcomer,
    ):
        await web1.agent.join(lead.gossip)
        await has_db(web1, lead)
        member = lead if through == "lead" else web1
        asking, asked = (newcomer, member) if newcomer_asks else (member, newcomer)

        answer = await asking.put(f"/v1/agent/join/{asked.gossip}")

        assert answer.status == 500
        of_member = f"Member 'WEB1' at {newcomer.gossip} has the name of"
        of_newcomer = f"Member 'web1' at {web1.gossip} has the name of this agent, 'WEB1'"
        assert (of_newcomer if newcomer_asks else of_member) in answer.text
        assert "start one of them with another name (-node)" in answer.text
        for reason in (of_member, of_newcomer):
            await eventually(lambda reason=reason: reason in caplog.text)
        assert names(lead) == names(web1) == {"lead", "web1"}
        assert names(newcomer) == {"WEB1"}
        assert rows(lead) == [("web1", web1.agent.node_id, 5432)]


async def test_two_pools_with_one_name_do_not_merge(caplog: pytest.LogCaptureFixture) -> None:
    async with (
        running("a") as a,
        running("web1") as web1,
        running("b") as b,
        running("WEB1") as other,
    ):
        await web1.agent.join(a.gossip)
        await other.agent.join(b.gossip)
        await eventually(lambda: len(names(a)) == len(names(b)) == 2)

        answer = await a.put(f"/v1/agent/join/{b.gossip}")

        assert answer.status == 500
        reason = "Member '{}' at {} has the name of member '{}' at {}"
        ours = reason.format("WEB1", other.gossip, "web1", web1.gossip)
        theirs = reason.format("web1", web1.gossip, "WEB1", other.gossip)
        assert ours in answer.text
        await eventually(lambda: theirs in caplog.text)
        assert (names(a), names(b)) == ({"a", "web1"}, {"b", "WEB1"})


async def test_servers_with_one_name_do_not_share_a_wan_pool() -> None:
    async with server("db", "dc1") as one, server("DB", "dc1") as two, server("db", "dc2") as far:
        assert (await far.put(f"/v1/agent/join/{one.wan_gossip}?wan=1")).status == 200
        answer = await two.put(f"/v1/agent/join/{one.wan_gossip}?wan=1")
        assert answer.status == 500
        assert "has the name of this agent, 'DB.dc1'" in answer.text
        assert names(two, wan=True) == {"DB.dc1"}
        assert names(one, wan=True) == {"db.dc1", "db.dc2"}


@pytest.mark.parametrize("name", ["web1", "WEB1"])
async def test_a_client_cannot_register_another_node_under_the_name_of_an_agent(name: str) -> None:
    async with (
        server("lead", "dc1", bootstrap=True) as lead,
        running("web1", datacenter="dc1") as web1,
    ):
        await web1.agent.join(lead.gossip)
        await has_db(web1, lead)
        body = {"Node": name, "ID": str(uuid.uuid4()), "Address": "10.0.0.9"}
        for more in ({}, {"SkipNodeUpdate": True, "Service": {"Service": "db"}}):
            answer = await web1.put("/v1/catalog/register", json.dumps(body | more).encode())
            assert answer.status == 500
            assert f"Node name {name} is reserved by node {web1.agent.node_id}" in answer.text
        assert rows(lead) == [("web1", web1.agent.node_id, 5432)]


async def test_a_name_is_free_after_its_holder_left() -> None:
    async with (
        server("lead", "dc1", bootstrap=True) as lead,
        running("WEB1", datacenter="dc1") as newcomer,
    ):
        async with running("web1", datacenter="dc1") as web1:
            await web1.agent.join(lead.gossip)
            await has_db(web1, lead)
            await web1.agent.leave()
        await eventually(lambda: not rows(lead))
        await newcomer.agent.join(lead.gossip)
        await has_db(newcomer, lead)


@pytest.mark.parametrize(
    ("name", "is_reinstalled", "has_failed"),
    [
        ("web1", False, False),
        ("web1", False, True),
        ("web1", True, False),
        ("web1", True, True),
        ("WEB1", False, True),
        ("web2", False, True),
    ],
)
@pytest.mark.virtual_time
async def test_a_returning_agent_gets_its_name_without_its_old_entries(
    name: str, *, is_reinstalled: bool, has_failed: bool
) -> None:
    """It was killed, and may come back with a new node ID or under a new name."""
    old_id, new_id = str(uuid.uuid4()), str(uuid.uuid4())
    now_id = new_id if is_reinstalled else old_id
    with LeasedPorts() as leased:
        ports = Ports(http=0, serf_lan=leased.take())
        async with server("lead", "dc1", bootstrap=True, pool=HASTY) as lead:
            async with running("web1", datacenter="dc1", node_id=old_id, ports=ports) as web1:
                await web1.agent.join(lead.gossip)
                await has_db(web1, lead)
            if has_failed:
                await eventually(lambda: names(lead) == {"lead"})
            async with running(name, datacenter="dc1", node_id=now_id, ports=ports) as again:
                body = json.dumps({"Name": "new"}).encode()
                assert (await again.put("/v1/agent/service/register", body)).status == 200
                await again.agent.join(lead.gossip)
                await eventually(lambda: on_nodes(lead) == {(name, now_id): {"new"}})
                await eventually(lambda: status(lead, name) == "passing")


@pytest.mark.virtual_time
async def test_two_members_of_one_name_in_one_pool_do_not_take_turns_in_the_catalog(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """This happens when the other members run a version that admits such names."""

    def admit_all(_self: Identities, _members: Sequence[Member]) -> None:
        return None

    monkeypatch.setattr(Identities, "admit", admit_all)
    caplog.set_level(logging.INFO)
    async with (
        server("lead", "dc1", bootstrap=True) as lead,
        running("web1", datacenter="dc1") as web1,
    ):
        await web1.agent.join(lead.gossip)
        await has_db(web1, lead)
        async with running("WEB1", datacenter="dc1") as second:
            body = json.dumps({"Name": "db", "Port": 1}).encode()
            assert (await second.put("/v1/agent/service/register", body)).status == 200
            await second.agent.join(lead.gossip)
            await eventually(lambda: names(lead) == {"lead", "web1", "WEB1"})
            sync: Any = second.agent.sync
            await eventually(lambda: sync.stats["refused"] >= 5)
            assert (await second.put("/v1/agent/service/deregister/db")).status == 200
            await eventually(lambda: sync.stats["refused"] >= 8)

            assert rows(lead) == [("web1", web1.agent.node_id, 5432)]
            assert (
                caplog.text.count("the name of this agent belongs to the node 'web1' at 127.0.0.1")
                == 1
            )
            assert caplog.text.count("cannot reconcile a member") == 1
            await second.agent.leave()
        await eventually(lambda: names(lead) == {"lead", "web1"})
        web1.agent.sync.compare_soon()
        before = web1.agent.sync.stats["full"]
        await eventually(lambda: web1.agent.sync.stats["full"] > before)
        assert rows(lead) == [("web1", web1.agent.node_id, 5432)]
