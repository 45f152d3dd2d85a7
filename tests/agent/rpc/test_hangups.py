"""What a client of Serf's RPC leaves behind when it hangs up."""

import asyncio
import gc
import json

import pytest

from agent.rpc import server
from agent.rpc.event_stream import EventStream
from agent.rpc.session import Session
from gossip.calls.queries import QueryReplies
from gossip.wire.rpc import RequestReader, encode_request
from tests.support.agents import eventually
from tests.support.hasty_clients import ENDINGS, HastyClient

pytestmark = pytest.mark.both_loops

HANDSHAKE = encode_request("handshake", 0, {"Version": 1})


async def greeted(one):
    client = HastyClient(one.address[1])
    client.send(HANDSHAKE)
    assert await client.receive()
    return client


def is_alone(one):
    return one.rpc.counts()["open"] == 0


@pytest.mark.parametrize("how", ENDINGS)
async def test_a_hangup_does_not_interrupt_a_command(start_agent, monkeypatch, how):
    begun, go, ended = asyncio.Event(), asyncio.Event(), asyncio.Event()

    async def slow(*_):
        begun.set()
        await go.wait()
        ended.set()

    monkeypatch.setitem(server.COMMANDS, "slow", slow)
    one = await start_agent()
    with await greeted(one) as client:
        client.send(encode_request("slow", 1))
        await begun.wait()
        client.end(how)
        await one.test_agent.get("/v1/agent/self")  # meanwhile, the agent sees the end
        go.set()
        await eventually(lambda: is_alone(one))

    assert ended.is_set()


@pytest.mark.parametrize("how", ["close", "half-close"])
async def test_commands_that_come_with_the_end_are_recorded(start_agent, tmp_path, how):
    path = tmp_path / "tags.json"
    one = await start_agent(tags_file=str(path))
    await one.test_agent.monitor.start()
    for command, body in [("event", {"Name": "deploy"}), ("tags", {"Tags": {"app": "web"}})]:
        with await greeted(one) as client:
            client.send(encode_request(command, 1, body))
            client.end(how)
            await eventually(lambda: is_alone(one))

    history = (await one.test_agent.get("/v1/agent/history")).json
    assert [event["Name"] for event in history["Events"]] == ["deploy"]
    assert one.agent.cluster.local_member().tags["app"] == "web"
    assert json.loads(path.read_text())["app"] == "web"


def parts_of_connections():
    kinds = (RequestReader, Session, EventStream, QueryReplies, asyncio.StreamReader)
    return {one for one in gc.get_objects() if type(one) in kinds}


@pytest.fixture
def without_collections():
    gc.collect()
    gc.disable()
    yield
    gc.enable()


@pytest.mark.usefixtures("without_collections")
@pytest.mark.parametrize("how", ENDINGS)
async def test_a_closed_connection_is_freed_without_a_garbage_collection(one, how):
    """An agent that is otherwise idle seldom collects, so it would keep the buffers for long."""
    before = parts_of_connections()
    for request in [
        encode_request("members", 1),
        encode_request("stream", 1, {"Type": "*"}),
        encode_request("monitor", 1, {"LogLevel": "ERR"}),
        encode_request("query", 1, {"Name": "load"}),
    ]:
        with await greeted(one) as client:
            client.send(request)
            assert await client.receive()
            client.end(how)
            await eventually(lambda: is_alone(one))

    assert parts_of_connections() == before
