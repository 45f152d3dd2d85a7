"""A forked agent behaves like a program. `test_experiment` covers namespaces and a killed owner."""

import asyncio
import os
import signal
import sys
from pathlib import Path

import pytest

from simulations.cluster import LocalCluster
from simulations.local import forking
from simulations.local.wait import eventually
from tests.support.processes import is_alive

pytestmark = pytest.mark.slow

both_ways = pytest.mark.parametrize("fork", [True, False], ids=["fork", "program"])


def proc(pid, name):
    return Path(f"/proc/{pid}/{name}").read_text()


def parent_of(agent):
    return int(proc(agent.process.pid, "stat").rpartition(")")[2].split()[1])


@both_ways
async def test_each_agent_has_its_own_session_log_randomness_and_exit_status(fork):
    async with LocalCluster(4, join=False, fork=fork) as cluster:
        assert len({await agent.fire("random") for agent in cluster.agents}) == 4
        (parent,) = set(map(parent_of, cluster.agents))
        assert (parent != os.getpid()) is fork
        for agent, number in zip(
            cluster.agents, (0, signal.SIGINT, signal.SIGTERM, signal.SIGKILL), strict=True
        ):
            assert os.getsid(agent.process.pid) == agent.process.pid
            agent.process.signal(number)
        await cluster.agents[0].leave()

        assert [await agent.process.wait(30) for agent in cluster.agents] == [0, 0, 0, -9]
        for agent in cluster.agents[:3]:
            assert f"Node name: {agent.name}" in agent.process.log.read_text()


@both_ways
async def test_a_bad_configuration_is_reported(fork):
    async with LocalCluster(0, fork=fork) as cluster:
        with pytest.raises(RuntimeError, match=r"(?s)status 1 .*-nonsense"):
            await cluster.start([cluster.add("-nonsense")])


async def test_a_fork_can_be_paused_and_restarted_with_its_data():
    async with LocalCluster(1) as cluster:
        (agent,) = cluster.agents
        agent.process.pause()
        await eventually(
            lambda: "stopped" in proc(agent.process.pid, "status"), within=30, what="a stop"
        )
        agent.process.resume()
        before = (await agent.member_table())[0]["Tags"]["id"]

        await agent.restart(30)

        assert (await agent.member_table())[0]["Tags"]["id"] == before


async def test_a_fork_gets_the_current_folder_and_environment(tmp_path, monkeypatch):
    (tmp_path / "check.hcl").write_text(
        'check { name = "c", interval = "1s", args = ["sh", "-c", "touch $WORD"] }'
    )
    async with LocalCluster(1) as cluster:
        monkeypatch.chdir(tmp_path)
        monkeypatch.setenv("WORD", "seen")

        await cluster.start([cluster.add("-config-file=check.hcl", "-enable-script-checks")])

        await eventually((tmp_path / "seen").exists, within=30, what=cluster.logs)
        assert len(set(map(parent_of, cluster.agents))) == 1


async def test_other_python_settings_get_a_new_nursery_and_the_old_one_ends(monkeypatch):
    async with LocalCluster(1) as cluster:
        old = parent_of(cluster.agents[0])
        monkeypatch.setenv("PYTHONHASHSEED", "4711")

        await cluster.start([cluster.add()])

        assert parent_of(cluster.agents[1]) not in {old, os.getpid()}
        assert await cluster.agents[0].leave() == 0
        await eventually(lambda: not is_alive(old), within=30, what="the old nursery ends")


async def test_a_killed_nursery_ends_its_children_and_is_replaced():
    async with LocalCluster(1) as cluster:
        (agent,) = cluster.agents
        nursery = parent_of(agent)
        assert nursery != os.getpid()

        os.kill(nursery, signal.SIGKILL)

        assert await agent.process.wait(30) == -9
        await eventually(lambda: not is_alive(agent.process.pid), within=30, what="its end")
        await cluster.start()
        assert parent_of(agent) not in {nursery, os.getpid()}


async def test_a_cancelled_start_leaves_no_child():
    async with LocalCluster(0) as cluster:
        starting = asyncio.create_task(cluster.add().start())
        await asyncio.sleep(0)
        starting.cancel()
        await cluster.start([later := cluster.add()])

        nursery = parent_of(later)
        known = {str(agent.process.pid) for agent in cluster.running()}
        await eventually(
            lambda: set(proc(nursery, f"task/{nursery}/children").split()) == known,
            within=30,
            what="the unwanted child ends",
        )


@pytest.mark.parametrize("nursery", ["false", "/does/not/exist"])
async def test_agents_are_programs_if_the_nursery_fails(monkeypatch, nursery):
    monkeypatch.setenv("PYTHONHASHSEED", "4712")
    monkeypatch.setattr(forking, "python_module", lambda _: [nursery])

    async with LocalCluster(2) as cluster:
        assert set(map(parent_of, cluster.agents)) == {os.getpid()}


async def test_an_agent_with_interpreter_options_is_a_program():
    async with LocalCluster(1, command=[sys.executable, "-Xutf8", "-m", "agent"]) as cluster:
        assert parent_of(cluster.agents[0]) == os.getpid()
