"""Forwarding from a client to a server, and on to another datacenter."""

import asyncio
import socket
from contextlib import AsyncExitStack, asynccontextmanager
from types import SimpleNamespace
from unittest.mock import patch
lazy from collections.abc import AsyncIterator

import pytest

from agent.config.schema import Ports
from agent.forward.forwarder import ATTEMPTS, Forwarder
from agent.http.api.fire_options import fire_options
from agent.http.endpoint import Call, Methods, Reply
from agent.http.forward_listener import ForwardListener
from agent.pools.servers import Server
from gossip.errors import GossipError
from tests.support import internals
from tests.support.agents import TestAgent, eventually, running
from tests.support.forwarding import (
    KEY,
    encrypted,
    join,
    join_wan,
    know,
    serve,
    server,
    servers_at,
    stats,
    two_datacenters,
)
lazy from agent.events.firing import FireOptions

pytestmark = [pytest.mark.slow, pytest.mark.both_loops, pytest.mark.usefixtures("no_sync")]


# Across datacenters


@pytest.mark.parametrize("key", [None, KEY])
async def test_an_event_travels_over_a_server_into_the_other_datacenter(key: bytes | None) -> None:
    async with two_datacenters(key) as (web1, one, two, web2):
        answer = await web1.put("/v1/event/fire/deploy?dc=dc2&node=web", b"v2")
        assert (answer.status, answer.json["LTime"]) == (200, 0)
        assert answer.headers["content-type"] == "application/json"
        (event,) = await eventually(web2.agent.events.recent)
        assert (event.id, event.name, event.payload) == (answer.json["ID"], "deploy", b"v2")
        # The filter is applied where the event arrives, and dc1 sees nothing of it.
        assert two.agent.events.recent() == []
        assert one.agent.events.recent() == web1.agent.events.recent() == []
        assert (stats(one)["served"], stats(one)["sent"], stats(two)["served"]) == (1, 1, 1)
        shown = (await one.get("/v1/agent/self")).json["Stats"]
        assert shown["forward"]["served"] == "1"
        assert shown["consul"]["known_datacenters"] == "2"


@pytest.mark.parametrize(("query", "coalesce"), [("", False), ("&coalesce", True)])
async def test_a_forwarded_event_is_coalesced_only_on_request(query: str, coalesce: bool) -> None:
    async with server("one", "dc1") as one, server("two", "dc2") as two:
        await join_wan(two, one)
        forwarded = []

        def read(call: Call) -> FireOptions:
            forwarded.append(fire_options(call).coalesce)
            return fire_options(call)

        with patch("agent.http.api.fire.fire_options", read):
            assert (await one.put(f"/v1/event/fire/x?dc=dc2&serf{query}")).status == 200

    assert set(forwarded) == {coalesce}


async def test_another_datacenter_reports_its_own_leader() -> None:
    async with server("one", "dc1") as one, server("two", "dc2", bootstrap=True) as two:
        await join_wan(two, one)
        leader = (await two.get("/v1/status/leader")).json
        assert (await one.get("/v1/status/leader?dc=dc2")).json == leader != ""
        assert (await one.get("/v1/status/peers?dc=dc2")).json == [leader]
        assert (await one.get("/v1/status/leader")).json == ""


async def test_a_client_lists_the_datacenters_that_a_server_of_its_own_knows() -> None:
    async with two_datacenters(KEY) as (web1, one, _, _):
        for query in ("", "?dc=mars"):  # ignored here, as in Consul
            assert (await web1.get(f"/v1/catalog/datacenters{query}")).json == ["dc1", "dc2"]
        # A datacenter is listed once the first ping has brought a coordinate from there.
        await eventually(lambda: len(one.agent.datacenter_coordinates()) == 2)
        listed = (await web1.get("/v1/coordinate/datacenters")).json
        assert [(entry["Datacenter"], entry["AreaID"]) for entry in listed] == [
            (entry["Datacenter"], entry["AreaID"])
            for entry in (await one.get("/v1/coordinate/datacenters")).json
        ]
        assert listed[0]["AreaID"] == "wan"
        answer = await web1.get("/v1/catalog/datacenters?stale&consistent")
        assert answer.status == 400  # rejected before forwarding


@pytest.mark.parametrize("key", [None, KEY])
async def test_unknown_datacenters_have_no_path(key: bytes | None) -> None:
    async with two_datacenters(key) as (web1, one, _, _):
        for agent, text in (
            (one, "No path to datacenter"),
            (web1, "rpc error making call: No path to datacenter"),
        ):
            answer = await agent.put("/v1/event/fire/x?dc=mars")
            assert (answer.status, answer.text) == (500, text)


async def test_a_server_without_a_wan_pool_has_no_path() -> None:
    async with server("one", "dc1") as one:
        answer = await one.put("/v1/event/fire/x?dc=dc2")
        assert (answer.status, answer.text) == (500, "No path to datacenter")


async def test_a_client_without_a_server_knows_none(one: TestAgent) -> None:
    answer = await one.put("/v1/event/fire/x?dc=dc2")
    assert (answer.status, answer.text) == (500, "No known Consul servers")


async def test_server_errors_are_prefixed_per_hop_and_client_errors_are_not() -> None:
    async with two_datacenters(KEY) as (web1, _, _, _):
        answer = await web1.put("/v1/event/fire/x?dc=dc2", b"a" * 470)
        assert answer.status == 500
        assert answer.text.startswith("rpc error making call: rpc error making call: user event ")
        for target, status in (("/v1/event/fire/?dc=dc2", 400), ("/v1/event/fire/x?dc=dc2", 413)):
            answer = await web1.put(target, b"a" * 513)
            assert answer.status == status
            assert not answer.text.startswith("rpc error")
        answer = await web1.put("/v1/event/fire/x?dc=dc2&node=(")
        assert answer.text.startswith("Invalid node filter")


async def test_genuine_consul_servers_are_never_asked(caplog: pytest.LogCaptureFixture) -> None:
    tags = {"role": "consul", "dc": "dc1", "port": "8300", "id": "x"}
    async with (
        running("genuine", pool={"tags": tags}) as genuine,
        running("web") as web,
    ):
        await join(web, genuine)
        answer = await web.put("/v1/event/fire/x?dc=dc2")
        assert answer.text == "No known Consul servers"
        assert "do not speak our protocol" in caplog.text


async def test_consul_servers_cause_one_warning_in_ten_minutes(caplog) -> None:
    consul = Server("consul-1", "dc2", ("127.0.0.1", 8300), ours=False, bootstrap=True)
    servers = SimpleNamespace(datacenter="dc1", of=lambda _dc: [consul], on_change=[])
    forwarder = Forwarder(servers, "one", None, is_server=True)
    loop, counts = asyncio.get_running_loop(), []
    start = loop.time()
    for seconds, dc in ((0, "dc2"), (30, "dc2"), (599, "dc2"), (599, "dc3"), (601, "dc2")):
        with patch.object(loop, "time", return_value=start + seconds), pytest.raises(GossipError):
            await forwarder.request(dc, "GET", f"/v1/catalog/nodes?dc={dc}")
        counts.append(caplog.text.count("do not speak our protocol"))
    assert counts == [1, 1, 1, 2, 3]


async def test_a_server_among_genuine_consul_servers_is_warned_about(
    caplog: pytest.LogCaptureFixture,
) -> None:
    tags = {"role": "consul", "dc": "dc1", "port": "8300", "id": "x"}
    async with server("one", "dc1") as one, server("two", "dc1") as two:
        await join(one, two)
        assert "no Raft" not in caplog.text
        async with running("genuine", pool={"tags": tags}) as genuine:
            await join(one, genuine)
            await eventually(lambda: "no Raft" in caplog.text)
    assert "name=genuine" in caplog.text


async def test_the_port_that_the_system_chose_is_announced() -> None:
    async with server("one", "dc1") as one:
        tags = one.agent.cluster.local_member().tags
        assert (tags["port"], tags["gapi"]) == (str(one.server_port), "1")


# Servers that fail


async def test_a_request_goes_to_another_server_when_one_is_not_reached() -> None:
    async with two_datacenters() as (_, one, two, _), server("three", "dc2") as three:
        await join(three, two)
        (dead,) = one.agent.servers.of("dc2")
        one.agent.servers.__dict__["of"] = lambda _dc: [
            dead,
            dead.__class__("3.dc2", "dc2", ("127.0.0.1", three.server_port), True, False),
        ]
        await two.listener.close()
        for _ in range(10):
            assert (await one.put("/v1/event/fire/x?dc=dc2")).status == 200
        # At most one attempt fails, because a failed server is then tried last.
        assert stats(one).get("failed_attempts", 0) <= 1
        assert stats(three)["served"] == 10


async def test_the_last_error_is_reported_when_no_server_is_reachable() -> None:
    async with two_datacenters() as (web1, one, two, _):
        await two.listener.close()
        answer = await one.put("/v1/event/fire/x?dc=dc2")
        where = f"127.0.0.1:{two.server_port}: "
        assert answer.status == 500
        reason = f"{where}connect: connection refused"
        assert answer.text == f"rpc error getting client: failed to get conn: {reason}"
        answer = await web1.put("/v1/event/fire/x?dc=dc2")
        assert answer.text.startswith("rpc error making call: rpc error getting client: ")


@asynccontextmanager
async def hanging_up() -> AsyncIterator[tuple[int, list[bytes]]]:
    """Yield a port that reads requests without answering, and the data it received."""
    came: list[bytes] = []

    async def take(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        came.append(await reader.readuntil(b"\r\n\r\n"))
        writer.close()

    listening = await asyncio.start_server(take, "127.0.0.1", 0)
    try:
        yield listening.sockets[0].getsockname()[1], came
    finally:
        listening.close()
        await listening.wait_closed()


async def test_a_change_that_may_have_been_made_is_not_sent_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    made: list[str] = []

    async def handler(call: Call) -> Reply:
        made.append(call.method)
        return Reply("done")

    async with server("one", "dc1") as one, running("web") as web, hanging_up() as (port, came):
        await join(web, one)
        only = servers_at(port, one.server_port)
        monkeypatch.setattr(web.agent.forwarder, internals.candidates.name, lambda _dc, **_: only)
        serve(handler, one, web, methods=Methods.UPDATE)
        answer = await web.put("/x", b"v")
        assert answer.status == 500
        assert answer.text.startswith(f"rpc error making call: 127.0.0.1:{port}: ")
        assert (len(came), made) == (1, [])
        serve(handler, one, web, methods=Methods.READ)
        assert (await web.get("/x")).json == "done"
        assert (len(came), made) == (2, ["GET"])


async def test_no_more_than_a_few_servers_are_asked() -> None:
    async with server("one", "dc1") as one, running("web") as web, AsyncExitStack() as stack:
        await join(web, one)
        taken = [await stack.enter_async_context(hanging_up()) for _ in range(6)]
        (known,) = web.agent.servers.of("dc1")
        kind = type(known)
        web.agent.servers.__dict__["of"] = lambda _dc: [
            kind(f"s{port}", "dc1", ("127.0.0.1", port), True, False) for port, _ in taken
        ]
        serve(lambda _call: None, web)
        assert (await web.get("/x")).status == 500
        assert sum(len(came) for _, came in taken) == ATTEMPTS


async def test_an_answer_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("agent.forward.post.MAX_ANSWER", 1000)

    async def handler(call: Call) -> Reply:
        return Reply("x" * int(call.get("size")))

    async with server("one", "dc1", KEY) as one, running("web", **encrypted(KEY)) as web:
        await join(web, one)
        serve(handler, one, web)
        assert (await web.get("/x?size=800")).status == 200
        answer = await web.get("/x?size=1000")
        assert answer.status == 500
        assert answer.text.endswith("the answer exceeds the limit of 1000 bytes")


@pytest.mark.virtual_time
async def test_a_request_has_a_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("agent.http.dispatcher.FORWARD_TIMEOUT", 0.2)
    ended = asyncio.Event()

    async def slow(_call: Call) -> Reply:
        try:
            await asyncio.sleep(60)
        finally:
            ended.set()
        return Reply()

    async with server("one", "dc1") as one, running("web") as web:
        await join(web, one)
        serve(slow, one, web)
        started = asyncio.get_running_loop().time()
        answer = await web.get("/x")
        assert asyncio.get_running_loop().time() - started == pytest.approx(0.2, abs=0.005)
        assert (answer.status, answer.text) == (500, "rpc error making call: no answer in time")
        async with asyncio.timeout(0.005):
            await ended.wait()


# Loops


async def test_agents_that_disagree_do_not_forward_in_a_loop() -> None:
    async with two_datacenters() as (web1, one, two, _):
        (first,), (second,) = one.agent.servers.of("dc1"), two.agent.servers.of("dc2")
        know(one, second)
        know(two, first)
        answer = await web1.put("/v1/event/fire/x?dc=mars")
        assert answer.status == 500
        assert answer.text.endswith(
            "No path to datacenter: the request came through 2 agents already"
        )
        assert stats(one)["served"] == stats(two)["served"] == stats(two)["loops"] == 1


# Blocking queries


async def test_a_forwarded_blocking_query_waits_at_the_server_and_returns() -> None:
    change = asyncio.Event()

    async def handler(call: Call) -> Reply:
        if call.get("index"):
            await change.wait()
        return Reply(call.get("index"), {"X-Consul-Index": "8"})

    async with two_datacenters(KEY) as (web1, one, two, _):
        serve(handler, web1, one, two)
        asking = asyncio.create_task(web1.get("/x?dc=dc2&index=7&wait=60s"))
        await eventually(lambda: two.listener.gate.blocked)
        assert web1.http.gate.blocked == 1
        assert not asking.done()
        change.set()
        answer = await asking
        assert (answer.json, answer.index) == ("7", 8)


@pytest.mark.virtual_time
async def test_the_wait_of_a_blocking_query_extends_the_deadline(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("agent.http.dispatcher.FORWARD_TIMEOUT", 0.2)

    async def handler(_call: Call) -> Reply:
        await asyncio.sleep(0.5)
        return Reply("waited")

    async with server("one", "dc1") as one, running("web") as web:
        await join(web, one)
        serve(handler, one, web)
        assert (await web.get("/x?index=7&wait=5s")).json == "waited"
        assert (await web.get("/x?wait=5s")).status == 500  # nothing waits without an index


async def test_a_client_that_hangs_up_frees_the_whole_chain() -> None:
    ended = asyncio.Event()

    async def handler(_call: Call) -> Reply:
        try:
            await asyncio.sleep(60)
        finally:
            ended.set()
        return Reply()

    async with two_datacenters(KEY) as (web1, one, two, _):
        serve(handler, web1, one, two)
        _, writer = await asyncio.open_connection("127.0.0.1", web1.port)
        writer.write(b"GET /x?dc=dc2&index=7&wait=60s HTTP/1.1\r\nHost: localhost\r\n\r\n")
        await eventually(lambda: two.listener.gate.blocked)
        writer.close()
        async with asyncio.timeout(5):
            await ended.wait()
        for gate in (web1.http.gate, two.listener.gate):
            await eventually(lambda gate=gate: not gate.blocked)


async def test_an_invalid_wait_is_rejected_before_forwarding() -> None:
    async with two_datacenters() as (web1, one, two, _):
        serve(lambda _call: None, web1, one, two)
        answer = await web1.get("/x?dc=dc2&index=7&wait=soon")
        assert (answer.status, answer.text) == (400, "Invalid wait time")
        assert "served" not in stats(one)


# Tokens


async def test_an_invalid_token_is_rejected_before_forwarding() -> None:
    async with server("one", "dc1") as one, running("web") as web:
        await join(web, one)
        serve(lambda _call: None, one, web)
        assert (await web.get("/x?token=%00")).status == 400
        assert stats(web) == {}


# Starting and stopping


async def test_a_closed_forwarder_sends_nothing() -> None:
    async with server("one", "dc1") as one, running("web") as web:
        await join(web, one)
        await web.agent.forwarder.close()
        with pytest.raises(GossipError, match="stopping"):
            await web.agent.forwarder.request("dc2", "GET", "/x")


async def test_a_busy_port_is_an_error_and_leaves_nothing_open() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        ports = Ports(http=0, serf_lan=0, server=taken.getsockname()[1])
        async with running("one", server=True, ports=ports) as one:
            listener = ForwardListener(one.monitor)
            with pytest.raises(OSError, match="in use"):
                await listener.start()
            assert listener.addresses == []
