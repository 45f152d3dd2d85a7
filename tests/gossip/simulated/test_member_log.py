"""What the logger `gossip` says about members."""

import asyncio
import logging

import pytest

from gossip import Cluster, Config, MemberStatus
from gossip.swim.evidence import State
from gossip.swim.journal import JOURNAL_SIZE

pytestmark = [pytest.mark.slow, pytest.mark.gossip_cluster(nodes=1)]


@pytest.fixture
def info(caplog):
    caplog.set_level(logging.INFO, "gossip")
    return caplog


def seen_by(name, caplog):
    ending = f" seen_by={name!r}"
    return [line.removesuffix(ending) for line in caplog.messages if line.endswith(ending)]


async def test_the_start_and_each_change_of_status_are_logged_once(gossip_cluster, info):
    one = gossip_cluster["node1"]
    await gossip_cluster.add("two")
    two = f"name='two' address={gossip_cluster['two'].local_address[0]}:7946"

    await gossip_cluster.pause("two")
    await gossip_cluster.until(one.suspects)
    await gossip_cluster.resume("two")
    await gossip_cluster.until(lambda: not one.suspects())
    await gossip_cluster.pause("two")
    await gossip_cluster.until(lambda: one.count(MemberStatus.FAILED))
    await gossip_cluster.resume("two")
    await gossip_cluster.settled()
    await gossip_cluster.leave("two")
    await gossip_cluster.until(lambda: one.count(MemberStatus.LEFT))
    await one.force_leave("two", prune=True)
    await asyncio.sleep(1)

    assert info.messages.count(f"member started {two}") == 1
    assert seen_by("node1", info) == [
        f"member joined {two} was=none",
        f"member is suspected {two} was=alive",
        f"member is alive {two} was=suspect",
        f"member is suspected {two} was=alive",
        f"member failed {two} was=suspect",
        f"member joined {two} was=failed",
        f"member is leaving {two} was=alive",
        f"member left {two} was=leaving",
        "member was reaped name='two' was=left",
    ]
    assert {r.levelno for r in info.records if r.message.startswith("member ")} == {logging.INFO}


async def test_a_name_can_neither_forge_a_line_nor_reach_the_terminal(gossip_cluster, info):
    with gossip_cluster.on("other"):
        async with Cluster(Config.lan("a\nb\x1b[2J%s\udcff")) as other:
            await other.join([gossip_cluster.address("node1")])
            await asyncio.sleep(1)

    assert seen_by("node1", info)[0].startswith(r"member joined name='a\nb\x1b[2J%s\udcff' ")
    assert all(line.isprintable() for line in info.messages)


async def test_changes_that_the_journal_has_lost_are_counted(gossip_cluster, info):
    one = gossip_cluster["node1"]
    for _ in range(JOURNAL_SIZE + 3):
        one.node.journal.record("node1", State.ALIVE, one.node.local_time)

    await one.close()

    assert seen_by("node1", info) == ["too many changes at once omitted=3"]


async def test_a_member_without_log_members_logs_none_of_this(gossip_cluster, info):
    quiet = Cluster(Config.lan("quiet"))
    quiet.log_members = False
    with gossip_cluster.on("quiet"):
        async with quiet:
            await quiet.join([gossip_cluster.address("node1")])
            await asyncio.sleep(1)

    assert [line.split()[:3] for line in info.messages] == [["member", "joined", "name='quiet'"]]
