"""``-discover`` on two bridged networks; run by test_discover.py.

Members in this process bind to the bridges. Those in other processes have a machine each.
"""

import asyncio
import itertools
import logging
import os
import socket
import subprocess
import sys
from contextlib import AsyncExitStack, suppress
from functools import partial

import pytest

from agent.daemon.reload import take_over
from gossip import Cluster, Config, SyncCluster, Workers
from gossip.system.discovery import mdns
from gossip.system.discovery.blocking import in_own_thread
from simulations.cluster.network.machines import Machine
from simulations.local.process import Process
from tests.support import agents
from tests.support.driver import alive
from tests.support.loopback_only import OWN_NETWORK
from tests.support.own_network import ip

HERE = "10.1.0.254"
ELSEWHERE = "10.2.0.254"
PROD = ["discover=prod"]
eventually = partial(agents.eventually, within=40, every=0.05)
numbers = itertools.count(1)


@pytest.fixture(scope="module", autouse=True)
def bridges():
    assert OWN_NETWORK in os.environ, "run test_discover.py instead"
    for n in (1, 2):
        ip(
            f"link add lan{n} address 02:00:00:00:00:0{n} type bridge mcast_snooping 0",
            f"link add port{n} up master lan{n} type veth peer name plug{n}",  # for a carrier
            f"link set plug{n} up",
            f"link set lan{n} up",
            f"addr add 10.{n}.0.254/24 dev lan{n}",
            f"addr add fd0{n}::1/64 dev lan{n} nodad",
        )


def config(name, **settings):
    return Config.local(name, **({"bind": HERE, "port": 0} | agents.FAST | settings))


@pytest.fixture
async def stack():
    async with AsyncExitStack() as stack:
        yield stack


@pytest.fixture
def member(stack):
    async def start(name, pool="prod", **settings):
        cluster = await stack.enter_async_context(Cluster(config(name, **settings)))
        await cluster.retry_join([f"discover={pool}"])
        return cluster

    return start


def new_machine(number):
    machine = Machine(number)
    ip(f"link set m{number} master lan1")
    steps = [
        "addr flush dev eth0",
        f"addr add 10.1.0.{number}/24 dev eth0",
        f"addr add fe80::{number}/64 dev eth0 nodad",  # Serf gives up if it cannot ask over IPv6
        f"route replace default via {HERE}",
    ]
    batch = "\n".join(steps).encode()
    subprocess.run(["ip", "-batch", "-"], input=batch, check=True, preexec_fn=machine.enter)
    return machine


@pytest.fixture
def on_machine(stack, tmp_path):
    async def start(name, *command):
        machine = new_machine(next(numbers))
        stack.callback(machine.close)
        line = [*command, f"-node={name}"]
        process = Process(name, line, log=tmp_path / f"{name}.log", namespace=machine.namespace)
        return await stack.enter_async_context(process)

    return start


async def answers(pool="prod", at=HERE):
    return await in_own_thread(partial(mdns.ask, pool, mdns.link_of(at, at)))


async def test_serf_finds_ours(member, on_machine, genuine_serf, monkeypatch):
    monkeypatch.setattr(mdns, "WAITS", ())  # ours never asks
    ours = await member("ours")
    await on_machine("go", genuine_serf, "agent", "-discover=prod")

    await eventually(lambda: alive(ours) == {"ours", "go"}, within=80)  # it asks once a minute


async def test_ours_finds_serf(member, on_machine, genuine_serf, monkeypatch):
    monkeypatch.setattr(mdns.Responder, "start", lambda _: asyncio.sleep(0))  # ours never answers
    await on_machine("go", genuine_serf, "agent", "-discover=prod")
    await on_machine("stranger", genuine_serf, "agent", "-discover=preprod")
    ours = await member("ours")

    await eventually(lambda: alive(ours) == {"ours", "go"})


async def test_no_answer_is_multicast_where_a_serf_of_another_pool_would_join_it(member):
    with socket.socket(type=socket.SOCK_DGRAM) as listener:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind((mdns.GROUP_V4, mdns.PORT))
        listener.setblocking(False)
        await (await member("a")).close()

        are_responses = []
        with suppress(BlockingIOError):
            while True:
                are_responses.append(listener.recv(9000)[2] & 0x80)

    assert are_responses
    assert not any(are_responses)


async def test_members_that_start_together_form_one_pool_per_name_and_network(member):
    pools = {
        "a": {},
        "b": {"pool": "preprod"},
        "c": {"pool": "prod-2_" + "x" * 50},
        "d": {"bind": "0.0.0.0", "advertise": ELSEWHERE},
        "e": {"bind": "fd01::1", "pool": "six"},
        "f": {"bind": "127.0.0.1"},
    }
    members = await asyncio.gather(*(member(k + n, **pools[k]) for k in pools for n in "12"))

    expected = [{k + "1", k + "2"} for k in pools for _ in "12"]
    await eventually(lambda: [alive(one) for one in members] == expected)


async def test_pools_that_formed_apart_merge(member, monkeypatch):
    monkeypatch.setattr("gossip.joining.seeking.CALM_INTERVAL", 1.0)
    with monkeypatch.context() as outage:
        outage.setattr(mdns, "WAITS", ())
        a, b, c, d = await asyncio.gather(*map(member, "abcd"))
        await a.join([f"{HERE}:{b.local_address[1]}"])
        await c.join([f"{HERE}:{d.local_address[1]}"])
        assert alive(a) == {"a", "b"}

    await eventually(lambda: alive(a) == alive(d) == set("abcd"))


async def test_machines_are_replaced_one_by_one(member, on_machine, tmp_path):
    old = await member("old")
    flags = ["-discover=prod", "-bind=0.0.0.0", f"-data-dir={tmp_path}/data"]
    agent = await on_machine("agent", sys.executable, "-m", "agent", "agent", *flags)
    await eventually(lambda: alive(old) == {"old", "agent"})
    await old.leave()
    new = await member("new")
    await eventually(lambda: alive(new) == {"agent", "new"})
    agent.signal(15)

    assert await agent.wait(30) == 0
    assert await eventually(answers) == [new.local_address]
    assert "Traceback" not in agent.log.read_text()


async def test_the_first_agent_is_usable_and_a_reload_changes_its_name(caplog):
    async with agents.running("first", bind_addr=HERE, discover="prod", retry_max=1) as first:
        await first.agent.join_configured()
        assert first.agent.seeds.is_joining
        assert await first.agent.seeds.joined(30)
        assert not first.agent.seeds.isolated
        assert "Joining" not in (await first.put("/v1/event/fire/deploy")).json
        (warning,) = (one for one in caplog.records if one.levelno >= logging.WARNING)
        assert "without a gossip key" in warning.message

        await take_over(first.agent, first.agent.config.replace(discover="next"))
        assert await answers("prod") == []
        assert await eventually(partial(answers, "next")) == [first.agent.cluster.local_address]


async def test_an_agent_with_the_wrong_key_knows_that_it_is_not_the_first(member, caplog):
    await member("a")
    caplog.clear()
    async with agents.running("b", bind_addr=HERE, discover="prod", encrypt="A" * 22 + "==") as b:
        await b.agent.join_configured()
        await eventually(lambda: b.agent.seeds.isolated)

        assert b.agent.seeds.is_joining
        assert "without a gossip key" not in caplog.text


async def test_a_member_answers_once_the_port_is_free(member, caplog):
    with socket.socket(type=socket.SOCK_DGRAM) as other:
        other.bind(("0.0.0.0", mdns.PORT))
        a = await member("a")
        assert "zeroconf" not in caplog.text
        assert caplog.text.count("others cannot discover this member") == 1

    assert await eventually(answers) == [a.local_address]


async def test_a_member_waits_for_its_interface(member, caplog):
    ip("link set lan2 down")
    starting = asyncio.create_task(member("a", bind=ELSEWHERE))
    await eventually(lambda: "discover=prod: no interface that is up" in caplog.text)
    ip("link set lan2 up")
    a = await starting

    assert await eventually(partial(answers, at=ELSEWHERE)) == [a.local_address]


async def test_a_worker_finds_a_sync_cluster():
    with SyncCluster(config("a")) as a:
        await asyncio.to_thread(a.retry_join, PROD)
        async with Cluster(config("b"), workers=Workers(range(7950, 7952), PROD)) as b:
            await eventually(lambda: alive(b) == {"a", "b"})
