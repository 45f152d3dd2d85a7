"""The command of each release works with the agents of the other, and so do the agents.

Two datacenters each have a server of one release and a client of the other. Every case runs twice:
our command asks the client of the previous release, and that release's command asks our client.
The cases share the four agents, because a start costs more than a case.
"""

import asyncio
import json
import os
import re
import shlex
import subprocess
from contextlib import AsyncExitStack
from dataclasses import dataclass

import pytest

from agent.version import BUILD
from simulations.cluster.cluster import all_see
from simulations.local.agent import DEFAULT_COMMAND, LocalAgent, our_agent
from simulations.local.wait import eventually
from tests.support.releases import gossip_command
from tests.support.rollouts import HANDLER, WITHIN, going_on

pytestmark = [pytest.mark.interop, pytest.mark.timeout(300)]


@dataclass
class Site:
    """A datacenter. `command` is of the release that `client` is not."""

    name: str
    server: LocalAgent
    client: LocalAgent
    command: tuple[str, ...]

    @property
    def names(self):
        return [self.client.name, self.server.name]

    async def gossip(self, words, *, status=0):
        """Run the command at the client, check its exit status, and return its output."""
        process = await asyncio.create_subprocess_exec(
            *self.command,
            *shlex.split(words),
            env=os.environ | {"CONSUL_HTTP_ADDR": self.client.url},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        output = (await process.communicate())[0].decode()
        assert process.returncode == status, f"gossip {words} in {self.name}:\n{output}"
        return output


@pytest.fixture
async def sites(previous_release, ports, tmp_path):
    def agent(datacenter, role, command):
        name = f"{datacenter}-{role}"
        (tmp_path / f"{name}.ran").touch()
        flags = [
            f"-datacenter={datacenter}",
            "-tag=app=web",
            f"-tag=part={role}",
            f"-event-handler=latest:deploy={HANDLER.format(folder=tmp_path)}",
            "-event-handler=query:who=echo me",
        ]
        return our_agent(
            name,
            ports=ports,
            folder=tmp_path / name,
            server=role == "server",
            command=command,
            arguments=flags,
            fork=True,
        )

    def site(name, release, other):
        server = agent(name, "server", release)
        client = agent(name, "client", other)
        return Site(name, server, client, gossip_command(release))

    east = site("east", DEFAULT_COMMAND, previous_release)
    west = site("west", previous_release, DEFAULT_COMMAND)
    agents = east.server, east.client, west.server, west.client
    async with AsyncExitStack() as stack:
        for one in agents:
            stack.push_async_callback(one.process.close)
        await asyncio.gather(*(one.restart(WITHIN) for one in agents))
        await east.server.join([west.server.wan], wan=True)
        for one in (east, west):
            await one.client.join([one.server.gossip])
            await all_see([one.server, one.client], set(one.names), within=WITHIN)
        for one, other in ((east, west), (west, east)):
            path = f"/v1/catalog/nodes?dc={other.name}"
            await eventually(lambda one=one, path=path: one.client.call("GET", path), within=WITHIN)
        yield east, west


def ran(site, folder):
    return [(folder / f"{name}.ran").read_text().split() for name in site.names]


async def deploy(site, folder):
    """Fire at one member, and then roll out to both, with a stop and a resume."""
    output = await site.gossip(f"event -where=part=server -handled -wait={WITHIN}s deploy v1")
    assert "1 handled, 1 filtered" in output
    assert ran(site, folder) == [[], ["v1"]]

    (folder / f"{site.client.name}.broken").touch()
    rollout = f"event -where=app=web -batch=1 -healthy=1s -wait={WITHIN}s deploy v2"
    output = await site.gossip(rollout, status=2)
    assert f"{site.client.name} failed, exit 3: no space left on device" in output
    assert ran(site, folder) == [["v2"], ["v1"]]

    output = await site.gossip(going_on(output).removeprefix("gossip "), status=2)
    assert output.splitlines()[-1] == "Incomplete: 1 handled, 1 failed."
    assert ran(site, folder) == [["v2"], ["v1", "v2"]]

    # A handler that succeeds does not pass the gate while a check fails.
    (folder / f"{site.client.name}.broken").unlink()
    check = json.dumps({"Name": "app", "TTL": "1h"}).encode()
    await site.client.call("PUT", "/v1/agent/check/register", check)
    rollout = "event -where=app=web -batch=1 -healthy=1s -wait={}s deploy {}"
    output = await site.gossip(rollout.format(4, "v3"), status=2)
    assert ran(site, folder)[1] == ["v1", "v2"], output

    await site.client.call("PUT", "/v1/agent/check/deregister/app")
    await site.gossip(rollout.format(WITHIN, f"in-{site.name}"))


async def ask_for_receipts(site, other):
    for target in (site, other):
        forward = f"-datacenter={other.name}" if target is other else ""
        await site.gossip(f"receipts {forward} -expect=in-{target.name} deploy")
        output = await site.gossip(f"receipts {forward} -expect=v0 deploy", status=2)
        assert all(name in output for name in target.names), output


async def fire_everywhere(site, sites, folder):
    await site.gossip(f"event -dc=* -where=app=web -handled -wait={WITHIN}s deploy {site.name}")

    assert {versions[-1] for one in sites for versions in ran(one, folder)} == {site.name}


async def query(site):
    for selectors in (
        "-tag=app=w.b -tag=part=serv",
        "-where=app=web -where=part=server",
        "-where=app=web -tag=part=serv",
    ):
        output = await site.gossip(f"query {selectors} -timeout={WITHIN}s who")
        assert re.findall("Response from '(.*)'", output) == [site.server.name], output


async def use_the_store(site):
    await site.gossip(f"kv put greeting {site.name}")

    assert await site.gossip("kv get greeting") == f"{site.name}\n"
    assert (await site.server.call("GET", "/v1/kv/greeting?raw")).body == site.name.encode()


async def change_a_tag(site):
    async def has_arrived():
        tags = {one["Name"]: one["Tags"] for one in await site.server.member_table()}
        return tags[site.client.name].get("rack") == "r7"

    await site.gossip("tags -set=rack=r7")

    await eventually(has_arrived, within=WITHIN)
    assert "r7" in await site.gossip("members -detailed")


async def inspect_a_failure(site):
    async def is_in_history():
        history = (await site.client.call("GET", "/v1/agent/history")).json()
        return any(one["Kind"] == "failed" for one in history["Entries"])

    server = site.server.name
    assert re.search(rf"{server} .* alive +server", await site.gossip("members"))
    assert site.client.name in await site.gossip(f"explain -ask {server}")
    await site.server.process.kill()
    await eventually(is_in_history, within=WITHIN)

    for command in ("members", "top", f"explain {server}", "history"):
        output = await site.gossip(command)
        assert re.search(rf"{server}.*fail|fail.*{server}", output, re.IGNORECASE), output
        assert "not supported" not in output


async def test_commands_and_agents_of_both_releases_work_together(sites, tmp_path):
    east, west = sites
    for site, expected in ((east, [False, True]), (west, [True, False])):
        members = await site.client.member_table()
        assert [one["Tags"]["build"] == BUILD for one in members] == expected

    await asyncio.gather(deploy(east, tmp_path), deploy(west, tmp_path))
    await asyncio.gather(ask_for_receipts(east, west), ask_for_receipts(west, east))
    for site in sites:
        await fire_everywhere(site, sites, tmp_path)
    for case in (query, use_the_store, change_a_tag, inspect_a_failure):
        await asyncio.gather(case(east), case(west))
