"""serfHealth and force-leave on real processes with data directories, under kills and disk errors."""

import asyncio
import json
import os
import random
import resource
from contextlib import asynccontextmanager

import pytest

from agent.leadership.reconcile import UNKNOWN_TIMEOUT
from simulations.cluster.cluster import LocalCluster
from simulations.local.agent import FAILED, LEFT
from simulations.local.python import python_module
from simulations.local.wait import eventually
from tests.support.prerequisites import require
from tests.support.processes import output_of

ROUNDS = {"T1": 4, "T2": 40, "T3": 400}[os.environ.get("EFFORT", "T1")]


@asynccontextmanager
async def datacenter(size, servers=1, **options):
    """Joined agents. Each runs the service web, whose check passes."""
    async with LocalCluster(size, servers=servers, bootstrap=True, **options) as cluster:
        web = {"Name": "web", "Check": {"TTL": "1h", "Status": "passing"}}
        for one in cluster.agents:
            await one.call("PUT", "/v1/agent/service/register", json.dumps(web).encode())
        await healthy_are(cluster.agents[0], cluster.agents, within=40)
        yield cluster


async def healthy(agent):
    answer = await agent.call("GET", "/v1/health/service/web?passing", check=False)
    return {one["Node"]["Node"] for one in answer.json()} if answer.status == 200 else None


async def healthy_are(agent, expected, *, within, not_before=0.0):
    """Wait until exactly these agents are healthy, at `not_before` on the loop's clock or later."""
    names, seen = {one.name for one in expected}, None

    async def holds():
        nonlocal seen
        seen = await healthy(agent)
        return seen == names and asyncio.get_running_loop().time() >= not_before

    await eventually(holds, within=within, what=lambda: f"{seen} are {names}", every=0.1)


async def nodes(agent):
    return {one["Node"] for one in (await agent.call("GET", "/v1/catalog/nodes")).json()}


async def removed(agent, name):
    async def is_gone():
        return name not in await nodes(agent)

    await eventually(is_gone, within=10, what=f"{name} is removed from the catalog", every=0.1)


async def sees(agent, name, status):
    async def has_status():
        return (await agent.members()).get(name) == status

    await eventually(has_status, within=30, what=f"{name} has status {status}", every=0.1)


def set_disk(agent, *, works):
    """Make every write of a process to a file fail, or work again."""
    _, hard = resource.prlimit(agent.process.pid, resource.RLIMIT_FSIZE)
    resource.prlimit(agent.process.pid, resource.RLIMIT_FSIZE, (hard if works else 0, hard))


async def force_leave(agent, *arguments):
    process = await asyncio.create_subprocess_exec(
        *python_module("agent"),
        "force-leave",
        f"-http-addr={agent.url}",
        *arguments,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    output = await output_of(process)
    return process.returncode, output


async def remembers(agent, others):
    snapshot = agent.folder / "data/serf/local.snapshot"
    await eventually(
        lambda: all(f"alive: {one.name} " in snapshot.read_text() for one in others),
        within=10,
        what=f"the snapshot of {agent.name} has all members",
    )


@pytest.mark.any_seed
@pytest.mark.system
@pytest.mark.timeout(60 + 60 * ROUNDS)
@pytest.mark.parametrize(("seed", "servers"), [(1, 1), (3, 2)])
async def test_l11_exactly_the_running_nodes_pass_20_s_after_a_server_leads_and_can_write(
    seed, servers
):
    if servers > 1:
        require("etcd")
    dice, clock = random.Random(seed), asyncio.get_running_loop().time
    async with datacenter(servers + 3, servers, etcd_members=int(servers > 1)) as cluster:
        first, clients = cluster.agents[0], cluster.agents[servers:]
        for one in cluster.agents:
            await remembers(one, cluster.agents)
        for number in range(ROUNDS):
            broken = [one for one in cluster.running() if dice.random() < 0.5]
            for one in broken:
                set_disk(one, works=False)
            down = [one for one in clients if not one.process.running]
            running = [one for one in clients if one.process.running]
            victims = dice.sample(running, dice.randint(bool(running), len(running)))
            restarts_servers = number % 2 == 0
            for one in (*(cluster.servers() if restarts_servers else ()), *victims):
                await one.process.kill()
            await cluster.start(one for one in down if dice.random() < 0.7)
            if restarts_servers:
                await cluster.start(cluster.agents[:servers])
            elif victims:
                await sees(first, victims[0].name, FAILED)
            for one in set(broken) & set(cluster.running()):
                set_disk(one, works=True)

            async def writes():
                return (await first.call("PUT", "/v1/kv/x", b"1", check=False)).status == 200

            await eventually(writes, within=30, what="a server leads and can write", every=0.1)
            # A stored status may be right by chance until the leader has judged unknown nodes.
            judged = clock() + UNKNOWN_TIMEOUT + 2 if restarts_servers else 0.0
            await healthy_are(first, cluster.running(), within=20, not_before=judged)


async def test_a_node_that_died_with_the_server_is_critical_until_it_returns_or_is_forced_out():
    async with datacenter(3) as cluster:
        server, returns, stays_dead = cluster.agents
        await remembers(returns, cluster.agents)
        for one in cluster.agents:
            await one.process.kill()
        await server.restart()
        await healthy_are(server, [server], within=15)
        assert await nodes(server) == {"node1", "node2", "node3"}

        await returns.restart()
        await healthy_are(server, [server, returns], within=10)

        assert await force_leave(returns, stays_dead.name.upper()) == (0, "")
        await removed(server, stays_dead.name)


async def test_a_disk_error_is_named_and_its_writes_are_repeated_within_seconds():
    async with datacenter(3) as cluster:
        server, sick, dead = cluster.agents

        async def autopilot():
            answer = await sick.call("GET", "/v1/operator/autopilot/health", check=False)
            return answer.status, answer.json()["Servers"][0]["Problem"]

        set_disk(server, works=False)
        await dead.process.kill()
        await sick.call("PUT", "/v1/agent/check/fail/service:web")
        await sees(server, dead.name, FAILED)
        status, problem = await autopilot()
        assert status == 429
        assert "disk" in problem
        for one in (server, sick):
            assert "disk" in (await one.call("GET", "/v1/agent/overview")).json()["Headline"]

        async def checks(state):
            return (await server.call("GET", f"/v1/health/state/{state}")).json()

        async def are_both_stored():  # the overlay shows them already, with their old indexes
            return sum(one["ModifyIndex"] > last_write for one in await checks("critical")) == 2

        last_write = max(one["ModifyIndex"] for one in await checks("any"))
        set_disk(server, works=True)
        await eventually(are_both_stored, within=10)
        await healthy_are(server, [server], within=10)
        assert await autopilot() == (200, "")


@pytest.mark.parametrize("servers", [1, 0])
async def test_force_leave_works_at_an_agent_that_joined_after_the_failure(servers):
    async with LocalCluster(3, servers=servers, bootstrap=True) as cluster:
        first, dead, pruned = cluster.agents
        for one in (dead, pruned):
            await one.process.kill()
            await sees(first, one.name, FAILED)
        late = cluster.add()
        await cluster.start([late])
        await late.join([first.gossip])

        code, output = await force_leave(late, "nobody")
        assert code == 1
        assert 'there is no node "nobody"' in output

        assert await force_leave(late, dead.name) == (0, "")
        await sees(first, dead.name, LEFT)
        assert await force_leave(late, "-prune", pruned.name) == (0, "")
        await sees(first, pruned.name, None)
        if servers:
            await removed(first, dead.name)
            await removed(first, pruned.name)


async def test_a_paused_member_that_was_forced_to_leave_returns_with_its_services():
    async with datacenter(3) as cluster:
        server, _, paused = cluster.agents
        paused.process.pause()
        await sees(server, paused.name, FAILED)
        await server.force_leave(paused.name.upper())
        await removed(server, paused.name)
        paused.process.resume()
        await healthy_are(server, cluster.agents, within=10)


async def test_force_leave_refuses_an_external_node():
    async with datacenter(1) as cluster:
        (server,) = cluster.agents
        await server.call("PUT", "/v1/catalog/register", b'{"Node": "ext", "Address": "127.0.0.9"}')
        code, output = await force_leave(server, "ext")
        assert code == 1
        assert "/v1/catalog/deregister" in output
