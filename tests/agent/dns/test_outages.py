"""Answers while servers are silent, and while the catalog lags behind gossip."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from agent.acl import resolver
from agent.dns import sources
from tests.support.agents import HASTY, eventually, running
from tests.support.dig import instance, register, serving
from tests.support.forwarding import KEY, encrypted, join, join_wan, server
from tests.support.tls import PROVED, Certificates

pytestmark = pytest.mark.system

WEB = "web.service.consul"


def silencer(agent):
    """Return an event. Once it is set, the agent's DNS gets no answer from servers any more."""
    ask, silent = agent.http.ask, asyncio.Event()

    async def ask_or_hang(target, token):
        answer = await ask(target, token)
        return await asyncio.Future() if silent.is_set() else answer

    agent.http.ask = ask_or_hang
    return silent


async def fail(member, observer):
    await member.agent.lan.stop()
    await eventually(lambda: observer.agent.cluster.member(member.name).status.name == "FAILED")


@pytest.mark.parametrize("name_is", ["quiet", "busy", "cached"])
async def test_no_name_leads_to_a_member_that_the_catalog_still_lists(monkeypatch, name_is):
    monkeypatch.setattr(sources, "OFTEN", 1 if name_is == "busy" else 1000)
    async with (
        server("one", "dc1", bootstrap=True) as one,
        running("client", pool=HASTY) as client,
        running("a", bind_addr="127.0.0.2") as a,
    ):
        silent = silencer(client)
        await join(client, one)
        await join(a, one)
        await eventually(lambda: client.agent.cluster.member("a"))
        for member in (a, one):
            await member.put("/v1/agent/service/register", b'{"Name": "web"}')
        await register(one, instance("outside", "10.0.0.1"))

        async def is_complete():
            return (await one.get("/v1/health/service/web")).text.count("serfHealth") == 2

        await eventually(is_complete)
        catalog = (await one.get("/v1/health/service/web")).body
        ask_server = client.http.ask

        async def lagging(target, token):
            answer = await ask_server(target, token)
            answer.body = catalog if "/service/web" in target else answer.body
            return answer

        client.http.ask = lagging
        async with serving(client) as ask:
            ask.configure(use_cache=name_is == "cached")
            assert len((await ask(WEB)).data) == 3
            questions = ("a.node.consul", "a.node.consul TXT", "-x 127.0.0.2")
            assert {(await ask(one)).status for one in questions} == {"NOERROR"}

            await fail(a, client)
            assert (await ask(WEB)).data == ["10.0.0.1", "127.0.0.1"]
            assert "a.node" not in (await ask(f"{WEB} SRV")).text
            assert {(await ask(one)).status for one in questions} == {"NXDOMAIN"}

            silent.set()
            await fail(one, client)
            reply = await ask(WEB)
            assert reply.data == ["10.0.0.1"]
            assert "Stale Answer" in reply.reason
            assert (await ask("one.node.consul")).status == "NXDOMAIN"
            ask.configure(use_cache=name_is == "cached", max_stale=0.001)
            assert (await ask(WEB)).status == "SERVFAIL"


async def test_a_busy_name_is_marked_stale_if_a_server_that_gossips_is_silent(monkeypatch):
    monkeypatch.setattr(sources, "OFTEN", 1)
    monkeypatch.setattr(sources, "FOLLOWED_AGE", 0.1)
    async with server("one", "dc1", bootstrap=True) as one:
        silent = silencer(one)
        await register(one, instance("a", "10.0.0.1"))
        async with serving(one) as ask:
            assert (await ask(WEB)).data == ["10.0.0.1"]
            silent.set()

            async def is_stale():
                return "Stale Answer" in (await ask(WEB)).reason

            await eventually(is_stale)


@pytest.mark.usefixtures("no_sync")  # or "two" removes the service that its agent does not have
async def test_a_remote_server_that_failed_in_the_wan_pool_is_left_out():
    async with (
        server("one", "dc1", bootstrap=True, pool=HASTY) as one,
        server("two", "dc2", bootstrap=True) as two,
        serving(one) as ask,
    ):
        await join_wan(two, one)
        await register(two, instance("two", "127.0.0.1"), instance("b", "10.0.0.1"))
        assert len((await ask("web.service.dc2.consul")).data) == 2
        await two.agent.wan.stop()
        await eventually(lambda: not one.agent.servers.of("dc2"))
        assert (await ask("web.service.dc2.consul")).data == ["10.0.0.1"]


@pytest.mark.usefixtures("no_sync")
async def test_a_client_without_a_live_server_keeps_its_answers_for_another_datacenter():
    async with (
        server("one", "dc1", bootstrap=True) as one,
        server("two", "dc2", bootstrap=True) as two,
        running("client", pool=HASTY) as client,
        serving(client) as ask,
    ):
        await join_wan(two, one)
        await join(client, one)
        await register(two, instance("b", "10.0.0.1"))
        assert (await ask("web.service.dc2.consul")).data == ["10.0.0.1"]

        await fail(one, client)

        reply = await ask("web.service.dc2.consul")
        assert reply.data == ["10.0.0.1"]
        assert "Stale Answer" in reply.reason


@pytest.mark.parametrize(
    ("down_policy", "status"),
    [("extend-cache", "NOERROR"), ("allow", "NOERROR"), ("deny", "SERVFAIL")],
)
async def test_the_down_policy_decides_while_a_server_holds_the_token(
    tmp_path, monkeypatch, down_policy, status
):
    monkeypatch.setattr(resolver, "TIMEOUT", 60)
    certificates = Certificates(tmp_path)
    acls = {"acl_datacenter": "dc1", "acl_ttl": 0.0, "acl_down_policy": down_policy}
    primary = {"bootstrap": True, "acl_master_token": "master"}
    async with AsyncExitStack() as stack:
        one = await stack.enter_async_context(
            server("one", "dc1", KEY, tls=certificates.server(**PROVED), **primary, **acls)
        )
        client = await stack.enter_async_context(
            running("client", tls=certificates.settings(**PROVED), **encrypted(KEY), **acls)
        )
        ask = await stack.enter_async_context(serving(client))
        await join(client, one)
        await register(one, instance("a", "10.0.0.1"))
        assert (await ask(WEB)).data == ["10.0.0.1"]

        async def hang(*_, **__):
            await asyncio.Future()

        one.listener.dispatcher.dispatch = hang
        replies = await asyncio.gather(ask("members.consul"), ask(WEB))
        assert [reply.status for reply in replies] == [status] * 2
