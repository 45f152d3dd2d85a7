"""``gossip inspect`` reads genuine Serf, Consul and Alertmanager pools, and leaves no trace."""

import asyncio
import json
import re
from base64 import b64encode

import pytest

from agent.cli import main
from gossip.wire.address import join_host_port
from gossip.wire.messages import PushPull
from simulations.local.wait import eventually
from tests.support.alertmanager import alertmanagers

pytestmark = pytest.mark.interop

KEY = b64encode(bytes(16)).decode()
_TRACE = re.compile(r"(?i)(\[(warn|err)\w*\].*(memberlist|serf)|EventMember|level=(warn|err)).*")


@pytest.fixture
def gossip(capsys):
    async def run(*argv):
        code = await asyncio.to_thread(main, [*argv, "-format=json"])
        out, err = capsys.readouterr()
        return code, json.loads(out or err)

    return run


@pytest.fixture
def inspect(gossip):
    return lambda *argv: gossip("inspect", "-timeout=30s", *argv)


def seed(peer):
    return join_host_port(*peer.gossip)


def traces(peers):
    """The complaints and member changes in their logs."""
    return [[m[0] for m in _TRACE.finditer(peer.process.log.read_text())] for peer in peers]


def members(report):
    return [{one["Name"]: one for one in pool["Members"]} for pool in report["Pools"]]


async def test_two_serf_pools_are_read_and_stay_apart(start_serf, inspect):
    peers = a, b, x = [await start_serf(name, encrypt=KEY, tags={"n": name}) for name in "abx"]
    await b.join([a.gossip])
    await eventually(lambda: "EventMemberJoin: b" in a.process.log.read_text(), within=30)
    before = [await peer.members() for peer in peers], traces(peers)

    code, report = await inspect(f"-key={KEY}", seed(a))
    apart, both = await inspect(f"-key={KEY}", seed(a), seed(x))

    assert (code, members(report)[0]["b"]["Tags"]) == (0, {"n": "b"})
    assert (apart, [list(pool) for pool in members(both)]) == (2, [["a", "b"], ["x"]])
    assert [problem["Kind"] for problem in both["Problems"]] == ["pools"]
    assert ([await peer.members() for peer in peers], traces(peers)) == before
    for flags, cause in (([], "a missing key"), ([f"-key={'11' * 16}"], "a wrong key")):
        code, error = await inspect(*flags, seed(a))
        assert (code, cause in error["Error"]) == (1, True), error


async def test_a_serf_agent_that_advertises_a_wrong_address(start_serf, gossip, ports):
    port = ports.take()
    peer = await start_serf("a", port=port, arguments=[f"-advertise=127.0.0.2:{port}"])

    code, report = await gossip("inspect", seed(peer))

    (problem,) = report["Problems"]
    assert (code, problem["Kind"]) == (2, "unreachable")
    assert (
        f"a (127.0.0.2:{port}) cannot be reached from here: connection refused" in problem["Text"]
    )


async def test_a_serf_agent_behind_a_forwarder_for_tcp_only(start_serf, gossip, ports):
    port = ports.take()
    await start_serf("a", port=port, arguments=[f"-advertise=127.0.0.2:{port}"])

    async def forward(reader, writer):
        answer, question = await asyncio.open_connection("127.0.0.1", port)
        question.write(await reader.read(1000))
        writer.write(await answer.read())
        question.close()
        writer.close()

    async with await asyncio.start_server(forward, "127.0.0.2", port):
        code, report = await gossip("inspect", f"127.0.0.2:{port}")

    assert (code, [problem["Kind"] for problem in report["Problems"]]) == (2, ["tcp only"])


async def test_consuls_lan_and_wan_pools(start_consul, inspect):
    server = await start_consul("server", encrypt=KEY)
    client = await start_consul("client", server=False, encrypt=KEY)
    await client.call("PUT", f"/v1/agent/join/{seed(server)}")
    await eventually(lambda: "EventMemberJoin: client" in server.process.log.read_text(), within=30)

    async def state():
        lists = [(await one.call("GET", "/v1/agent/members")).json() for one in (server, client)]
        return [sorted(one, key=lambda m: m["Name"]) for one in lists], traces([server, client])

    before = await state()

    lan_code, lan = await inspect(f"-key={KEY}", seed(client))
    wan_code, wan = await inspect(f"-key={KEY}", join_host_port(*server.wan))

    assert (lan_code, wan_code) == (0, 0)
    tags = {name: one["Tags"] for name, one in members(lan)[0].items()}
    assert tags == {one["Name"]: one["Tags"] for one in before[0][0]}
    assert list(members(wan)[0]) == ["server.dc1"]
    assert await state() == before


async def test_an_alertmanager_cluster_is_read_and_its_stream_decoded(tmp_path, inspect, gossip):
    async with alertmanagers(tmp_path, 2) as cluster:
        before = [await one.peers() for one in cluster], traces(cluster)

        code, report = await inspect(cluster[0].gossip)
        reader, writer = await asyncio.open_connection(*cluster[0].gossip.split(":"))
        writer.write(PushPull(True, [], b"").encode())
        stream = await asyncio.wait_for(reader.read(), 30)
        writer.close()

        assert code == 0
        assert {name: one["Address"] for name, one in members(report)[0].items()} == before[0][0]
        assert ([await one.peers() for one in cluster], traces(cluster)) == before
    code, decoded = await gossip("decode", "-stream", stream.hex())
    (message,) = decoded["messages"]
    assert (code, {node["Name"] for node in message["nodes"]}) == (0, set(before[0][0]))
    assert b"nfl" in bytes.fromhex(message["user_state"]["bytes"])  # its notification log
