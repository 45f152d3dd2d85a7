"""Runs the guide's script beside standing members, which are the witnesses."""

import asyncio
import sys
from contextlib import AsyncExitStack

import pytest

from gossip import Cluster, Config, MemberStatus
from tests.support.agents import eventually
from tests.support.pages import blocks, section
from tests.support.port_ranges import take_range
from tests.support.processes import output_of

pytestmark = pytest.mark.slow


class Pool:
    """Three members with a handler. The first two are the script's seeds."""

    def __init__(self, ports):
        self.members = [
            Cluster(Config.lan(name, bind="127.0.0.1", port=ports.take()))
            for name in ("one", "two", "three")
        ]
        self.ports_of_runs = take_range(ports, 16)
        self.installed = [[] for _ in self.members]
        for member, installed in zip(self.members, self.installed, strict=True):
            member.on_event("deploy", self._handler(installed))

    @staticmethod
    def _handler(installed):
        async def install(event):
            if event.payload == b"broken":
                raise ValueError("no such version")
            installed.append(event.payload.decode())

        return install

    def all_list(self, status, count):
        return all(member.count(status) == count for member in self.members)

    async def run_script(self, version):
        """Return the exit status and the output. Only the ports are replaced."""
        (script,) = blocks("python", section("guide/library", "Scripts and cron jobs"))
        for shown, seed in zip(("17946", "17947"), self.members, strict=False):
            script = script.replace(f':{shown}"', f':{seed.config.port}"')
        script = script.replace("range(17950, 17982)", repr(self.ports_of_runs))
        child = await asyncio.create_subprocess_exec(
            *(sys.executable, "-c", script, version),
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        output = await output_of(child)
        return child.returncode, output


@pytest.fixture
async def pool(ports):
    pool = Pool(ports)
    async with AsyncExitStack() as stack:
        for member in pool.members:
            await stack.enter_async_context(member)
        for member in pool.members[1:]:
            await member.join(pool.members[0].local_address)
        await eventually(lambda: pool.all_list(MemberStatus.ALIVE, 3))
        yield pool


@pytest.mark.search(runs=[5])
@pytest.mark.parametrize("runs", [5, 30])
@pytest.mark.timeout(300)
async def test_each_of_many_runs_in_a_row_is_handled_everywhere_before_it_ends(pool, runs):
    versions = []
    for number in range(runs):
        versions.append(f"v{number}")

        assert await pool.run_script(versions[-1]) == (0, "")
        assert pool.installed == [versions] * 3

    await eventually(lambda: pool.all_list(MemberStatus.LEFT, runs))


async def test_runs_may_overlap(pool):
    versions = [f"v{number}" for number in range(6)]

    assert await asyncio.gather(*map(pool.run_script, versions)) == [(0, "")] * 6
    assert [sorted(installed) for installed in pool.installed] == [versions] * 3


async def test_one_seed_is_enough(pool):
    await pool.members[0].leave()
    await pool.members[0].close()

    assert await pool.run_script("v2") == (0, "")
    assert pool.installed == [[], ["v2"], ["v2"]]


async def test_a_handler_that_fails_fails_the_script(pool):
    status, output = await pool.run_script("broken")

    assert status == 1
    assert output.startswith("deploy is incomplete: ")


async def test_a_member_that_is_down_fails_the_script_but_the_others_act(pool):
    await pool.members[2].close()

    status, output = await pool.run_script("v2")

    assert status == 1
    assert "deploy is incomplete: " in output
    assert pool.installed == [["v2"], ["v2"], []]


async def test_the_script_fails_if_no_seed_answers(ports):
    status, output = await Pool(ports).run_script("v2")

    assert status == 1
    assert "deploy is incomplete: this member has not joined its pool yet" in output


async def test_a_killed_run_fails_no_later_one_on_its_machine(pool):
    seeds = [member.local_address for member in pool.members]
    program = (
        "import os; from gossip import *; "
        f"SyncCluster(Config.lan('job-killed', bind='127.0.0.1'), seeds={seeds!r}, "
        f"workers=Workers({pool.ports_of_runs!r})).start(); os._exit(9)"
    )
    killed = await asyncio.create_subprocess_exec(sys.executable, "-c", program)
    assert await killed.wait() == 9
    await eventually(lambda: pool.members[0].member("job-killed"))

    assert await pool.run_script("v1") == (0, "")


async def test_a_failed_member_fails_the_runs_until_it_is_forced_to_leave(pool):
    seed = pool.members[0]
    async with Cluster(Config.lan("four", bind="127.0.0.1", port=0)) as killed:
        await killed.join([member.local_address for member in pool.members])
        await eventually(lambda: pool.all_list(MemberStatus.ALIVE, 4))
    await eventually(lambda: pool.all_list(MemberStatus.FAILED, 1), within=30)
    status, output = await pool.run_script("v1")
    assert (status, "four" in output) == (1, True)

    await seed.force_leave("four")
    await eventually(lambda: pool.all_list(MemberStatus.FAILED, 0))

    assert await pool.run_script("v2") == (0, "")
