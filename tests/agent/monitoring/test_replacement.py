"""The overview of an agent that takes the name of a failed member. Whole agents, in virtual time."""

import asyncio
import json

import pytest

from gossip import MemberStatus
from gossip.swim.addresses.held_name import EVIDENCE_TIMEOUT
from simulations.virtual_agent import VirtualAgent, config_from_flags
from tests.support.machines import until

pytestmark = [pytest.mark.virtual_time, pytest.mark.slow]


class Site:
    """Agents by machine. Each joins through the machine "a"."""

    def __init__(self, folder):
        self.loop = asyncio.get_running_loop()
        self.folder = folder
        self.agents = {}

    def ip(self, host):
        return self.loop.machine_called(host).ip

    def on(self, host, work):
        with self.loop.on_machine(self.loop.machine_called(host)):
            return asyncio.create_task(work)

    async def start(self, host, name, disk=None):
        flags = [f"-node={name}", f"-bind={self.ip(host)}", f"-retry-join={self.ip('a')}"]
        flags.append(f"-data-dir={self.folder / (disk or host)}")

        async def start():
            self.agents[host] = VirtualAgent(lambda: config_from_flags(flags))
            await self.agents[host].start()

        await self.on(host, start())

    async def kill(self, host):
        await self.loop.machine_called(host).kill()

    def get(self, host, path):
        return self.on(host, self.agents[host].request("GET", f"/v1/agent/{path}", b""))

    async def overview(self, host):
        return json.loads((await self.get(host, "overview")).body)

    def cluster(self, host):
        return self.agents[host].agent.cluster

    def lists(self, host, name, status):
        return self.cluster(host).member(name).status is status

    async def fail(self, host, name):
        await self.kill(host)
        await until(lambda: all(self.lists(peer, name, MemberStatus.FAILED) for peer in "ab"))


@pytest.fixture
async def site(tmp_path):
    site = Site(tmp_path)
    for host, name in (("a", "a"), ("b", "b"), ("old", "web")):
        await site.start(host, name)
    await asyncio.sleep(5)
    yield site
    for host in site.agents:
        await site.kill(host)


@pytest.mark.parametrize("is_declared", [True, False], ids=["failed", "suspect"])
async def test_a_replacement_is_not_well_until_the_pool_lists_it(site, is_declared):
    if is_declared:
        await site.fail("old", "web")
    else:
        await site.kill("old")
        await until(lambda: "web" in site.cluster("a").suspects())
    await site.start("new", "web")
    await asyncio.sleep(1)

    while all(site.cluster(peer).member("web").addr != site.ip("new") for peer in "ab"):
        overview = await site.overview("new")
        assert overview["State"] == "refused"
        assert f"still list web at {site.ip('old')}:8301" in overview["Headline"]
        await asyncio.sleep(2)

    await until(lambda: all(site.lists(peer, "web", MemberStatus.ALIVE) for peer in "ab"))
    await asyncio.sleep(6)  # three rounds of probes
    assert (await site.overview("new"))["State"] == "well"
    assert (await site.get("new", "ready")).status == 200


async def test_another_replacement_does_not_end_it(site):
    await site.start("old-db", "db")
    await asyncio.sleep(5)
    await asyncio.gather(site.fail("old", "web"), site.fail("old-db", "db"))
    await site.start("new", "web")
    await site.start("new-db", "db")
    await site.on("new-db", site.cluster("new-db").join(site.cluster("new").local_address))
    await asyncio.sleep(10)

    assert site.lists("new-db", "web", MemberStatus.ALIVE)
    assert site.cluster("new").internals.name_held_at() == (site.ip("old"), 8301)


async def test_the_evidence_expires_and_ends_with_its_witnesses(site):
    await site.fail("old", "web")
    await site.start("new", "web")
    await asyncio.sleep(2)
    internals = site.cluster("new").internals
    held = site.cluster("new").node.membership.transitions.held_name
    assert internals.name_held_at()
    assert not held.address(internals.machine.clock() + EVIDENCE_TIMEOUT)

    for peer in "ab":
        await site.kill(peer)

    await until(lambda: all(site.lists("new", peer, MemberStatus.FAILED) for peer in "ab"))
    assert not internals.name_held_at()


@pytest.mark.parametrize(
    ("host", "name", "disk"),
    [("old", "web", "old"), ("new", "web", "old"), ("old", "web", "new"), ("new", "db", "new")],
    ids=["restart", "move with its disk", "new disk at the same address", "newcomer"],
)
async def test_other_starts_are_ready_and_well(site, host, name, disk):
    if name == "web":
        await site.fail("old", "web")
    await site.start(host, name, disk)

    for _ in range(30):
        assert not site.cluster(host).internals.name_held_at()
        await asyncio.sleep(0.1)
    assert (await site.overview(host))["State"] == "well"
    assert (await site.get(host, "ready")).status == 200
