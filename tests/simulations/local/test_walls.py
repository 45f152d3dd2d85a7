"""Agents cut their own sockets: each kind of connection, and the corners of TCP."""

import asyncio
import select
import socket
from itertools import permutations

import pytest

from simulations.cluster import LocalCluster, LocalDatacenters
from simulations.local import walls as walls_module
from simulations.local.agent import ALIVE, FAILED
from simulations.local.wait import eventually
from simulations.local.walled import Wall
from simulations.local.walls import CUTS_FILE, Cut, Walls, cut_stream, system_obstacle
from simulations.plans.active import Fault
from simulations.plans.plan import Step
from tests.support.prerequisites import require_own_sockets

pytestmark = pytest.mark.slow

A, B = frozenset("a"), frozenset("b")
QUIET = 0.05
"""Seconds. Loopback delivers within the sender's system call."""
FAST = """-hcl=
gossip_lan { probe_interval = "300ms" probe_timeout = "150ms" suspicion_mult = 2 }
gossip_wan { probe_interval = "300ms" probe_timeout = "150ms" suspicion_mult = 2 }
"""


@pytest.fixture
def walls(tmp_path):
    require_own_sockets()
    return Walls(tmp_path / "cuts")


@pytest.fixture
def listener(walls):
    """The port of node b."""
    with socket.create_server(("127.0.0.1", 0)) as sock:
        cut_stream(sock, outgoing=False, incoming=False)
        walls.admit("b", [sock.getsockname()[1]])
        yield sock


@pytest.fixture
def wall(tmp_path):
    """The wall of node a, whose hooks the tests call themselves."""
    return Wall(tmp_path / "cuts", "a")


def dial(wall, address):
    sock = socket.socket()
    sock.settimeout(0)
    wall.before_connect(sock, address[1])
    sock.connect_ex(address)
    return sock


def receives(sock, within=QUIET):
    return bool(select.select([sock], [], [], within)[0])


@pytest.mark.parametrize("action", ["cut", "partition"])
@pytest.mark.parametrize(("nodes", "to"), [("a", ""), ("a", "b"), ("ab", "bc"), ("ab", "c")])
def test_a_cut_separates_the_same_nodes_as_the_fault_of_a_plan(action, nodes, to):
    fault = Fault(Step(at=0, do=action), 0, frozenset(nodes), frozenset(to))
    cut = Cut(fault.nodes, fault.to, one_way=action == "cut")

    for pair in permutations("abcde", 2):
        assert cut.separates(*pair) == fault.separates(*pair), pair


def test_only_datagrams_across_the_cut_are_dropped_and_counted(walls, wall):
    for name, port in (("a", 1), ("b", 2), ("c", 3)):
        walls.admit(name, [port])
    walls.set([Cut(A, A | B, one_way=True, number=7)])

    assert [port for port in (1, 2, 3, 4) if wall.drops_datagram(port)] == [2]
    assert walls.dropped(7) == 1


@pytest.mark.parametrize(
    ("cut", "arrives"),
    [
        (Cut(A), (False, False)),
        (Cut(A, B, one_way=True), (False, True)),
        (Cut(B, A, one_way=True), (True, False)),
        (Cut(A, B, one_way=True, udp_only=True), (True, True)),
    ],
)
def test_an_open_connection_is_cut_in_the_named_directions(walls, wall, listener, cut, arrives):
    with dial(wall, listener.getsockname()) as ours, listener.accept()[0] as theirs:
        walls.set([cut])
        wall.before_send(ours)
        ours.send(b"request")
        theirs.send(b"answer")

        assert (receives(theirs), receives(ours)) == arrives


def test_a_dead_peer_beyond_a_one_way_cut_does_not_refuse(walls, wall, listener):
    address = listener.getsockname()
    listener.close()
    walls.set([Cut(A, B, one_way=True)])

    with dial(wall, address) as ours:
        assert not receives(ours)


def test_a_connection_that_is_closed_while_cut_delivers_after_the_repair(walls, wall, listener):
    with dial(wall, listener.getsockname()) as ours, listener.accept()[0] as theirs:
        walls.set([Cut(A)])
        wall.before_send(ours)
        ours.send(b"late")
        wall.before_close(ours)
        ours.close()
        assert not receives(theirs)

        walls.set([])
        wall.drops_datagram(0)  # any traffic makes it read the cuts

        theirs.settimeout(10)
        assert (theirs.recv(9), theirs.recv(9)) == (b"late", b"")


def test_a_kernel_that_ignores_the_socket_options_is_noticed(monkeypatch):
    require_own_sockets()
    monkeypatch.setattr(walls_module, "cut_stream", lambda *_, **__: None)

    assert "ignores" in system_obstacle.__wrapped__()


@pytest.mark.parametrize(
    ("settings", "why"),
    [
        ({"etcd_members": 3}, "etcd"),
        ({"command": ["consul", "agent"]}, "another program"),
        ({"host": "::1"}, "127.0.0.1"),
    ],
)
def test_a_cluster_says_why_it_cannot_be_cut(walls, settings, why):
    assert why in LocalCluster(3, walls=walls, **settings).cut_obstacle()


async def answers(agent, method, path, within):
    try:
        await agent.call(method, path, within=within)
    except OSError:
        return False
    return True


async def test_each_kind_of_connection_between_agents_is_cut_and_repaired(walls):
    settings = {"walls": walls, "bootstrap": True, "arguments": [FAST]}
    async with LocalDatacenters(2, 2, **settings) as datacenters:
        await datacenters.join()
        (server, client), (far_server, _) = (one.agents for one in datacenters.clusters)
        requests = {
            "gossip over TCP": (client, "PUT", f"/v1/agent/join/127.0.0.1:{server.gossip[1]}"),
            "the WAN over TCP": (
                server,
                "PUT",
                f"/v1/agent/join/127.0.0.1:{far_server.wan[1]}?wan=1",
            ),
            "a request to a server": (client, "GET", "/v1/catalog/nodes"),
            "a request between servers": (server, "GET", "/v1/catalog/nodes?dc=dc2"),
        }

        async def working(within):
            results = await asyncio.gather(*(answers(*one, within) for one in requests.values()))
            return [kind for kind, works in zip(requests, results, strict=True) if works]

        async def all_work():
            return len(await working(5)) == len(requests)

        async def server_sees(status):
            # Only a probe that fails over both UDP and TCP makes a member fail.
            lan, wan = await server.members(), await server.members(wan=True)
            return lan[client.name] == wan[f"{far_server.name}.dc2"] == status

        await eventually(all_work, within=30, what="all requests work")

        walls.set([Cut(frozenset([server.name]))])
        assert await working(0.5) == []
        await eventually(lambda: server_sees(FAILED), within=30, what="both pools notice")

        walls.set([])
        await eventually(all_work, within=30, what="all requests work again")
        await eventually(lambda: server_sees(ALIVE), within=30, what="both pools recover")


def test_each_change_has_its_own_time_also_on_a_file_system_with_coarse_times(tmp_path):
    walls = Walls(tmp_path)
    times = set()

    for _ in range(3):
        walls.set([])
        times.add((tmp_path / CUTS_FILE).stat().st_mtime // 2)

    assert len(times) == 3
