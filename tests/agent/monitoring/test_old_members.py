"""The overview warns of live agents that are older than the previous release."""

import asyncio
import re
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from agent.cli import main
from agent.config.http_tokens import HttpToken
from agent.monitoring.outages import MAX_NAMED
from agent.version import BUILD, OLDEST_PEER, is_too_old
from gossip import Cluster, Config
from tests import ROOT
from tests.support.agents import eventually, running

pytestmark = pytest.mark.slow

OLD = "0.9.7:gossip-agent"
WARNING = f"Releases before {OLDEST_PEER} are not supported beside this agent. Upgrade {{}}."
READER = HttpToken("reader", "r" * 32, 'agent "" { policy = "read" } node "o" { policy = "read" }')


@asynccontextmanager
async def member(one, name, **tags):
    config = Config.lan(name, bind="127.0.0.1", port=0, tags=tags)
    async with Cluster(config, seeds=[one.gossip]) as cluster:
        await eventually(lambda: one.agent.cluster.member(name))
        yield cluster


async def warnings(one, query=""):
    return (await one.get(f"/v1/agent/overview{query}")).json["Warnings"]


async def has_no_warning(one):
    return not await warnings(one)


def test_the_oldest_peer_is_the_newest_release():
    changelog = (ROOT / "CHANGELOG.md").read_text()

    released = re.findall(r"^## (\S+)\s+Released on ", changelog, re.MULTILINE)

    assert released[0] == OLDEST_PEER, "set OLDEST_PEER in agent/version.py"


@pytest.mark.parametrize("build", [OLD, "0.9.7-dev:gossip-agent", "0.2.0:gossip-agent"])
def test_an_agent_before_the_previous_release_is_too_old(build):
    assert is_too_old(build)


@pytest.mark.parametrize(
    "build",
    [
        BUILD,
        f"{OLDEST_PEER}:gossip-agent",
        "0.100.0:gossip-agent",
        "0.7.5:21f2d5a",  # Consul
        "0.9.7",
        "",
        ":gossip-agent",
        "0.9:gossip-agent",
        "0.x.1:gossip-agent",
        "0.\N{SUPERSCRIPT TWO}.0:gossip-agent",
        pytest.param(f"0.1.{'9' * 5000}:gossip-agent", id="a long number"),
    ],
)
def test_no_other_tag_is_too_old(build):
    assert not is_too_old(build)


@pytest.mark.virtual_time
async def test_only_old_agents_that_the_token_may_read_are_named():
    async with (
        running(http_tokens=(READER,)) as one,
        member(one, "old", build=OLD),
        member(one, "secret", build=OLD),
        member(one, "consul", build="0.7.5:21f2d5a"),
        member(one, "library"),
    ):
        assert await warnings(one) == [WARNING.format("old and secret")]
        assert await warnings(one, f"?token={READER.secret}") == [WARNING.format("old")]


@pytest.mark.virtual_time
@pytest.mark.parametrize("upgrades", [True, False])
async def test_the_warning_ends_with_an_upgrade_or_a_leave(upgrades):
    async with running() as one, member(one, "old", build=OLD) as old:
        assert await warnings(one) == [WARNING.format("old")]

        await (old.set_tags({"build": BUILD}) if upgrades else old.leave())

        await eventually(lambda: has_no_warning(one))


@pytest.mark.virtual_time
async def test_the_names_are_bounded():
    names = [f"old{number:02}" for number in range(MAX_NAMED + 2)]
    async with running() as one, AsyncExitStack() as stack:
        for name in names:
            await stack.enter_async_context(member(one, name, build=OLD))

        assert await warnings(one) == [WARNING.format(f"{', '.join(names[:-2])} and 2 more")]


async def test_an_unchanged_member_list_is_not_read_again(monkeypatch):
    async with running() as one:
        assert one.agent.lan.old_members.names() == ()

        with monkeypatch.context() as patch:
            patch.setattr(Cluster, "members", lambda _: pytest.fail("the list was read"))
            assert one.agent.lan.old_members.names() == ()


async def test_top_shows_the_warning(capsys):
    async with running() as one, member(one, "old", build=OLD):
        await asyncio.to_thread(main, ["top", f"-http-addr=127.0.0.1:{one.port}"])

    assert f"Warning: {WARNING.format('old')}" in " ".join(capsys.readouterr().out.split())
