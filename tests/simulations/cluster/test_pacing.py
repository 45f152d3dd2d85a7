"""The start of a staged plan. The thresholds are lowered, so that a few agents are many."""

import asyncio
import json
import sys
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from simulations.cluster import experiment, pacing
from simulations.cluster.experiment import run_processes
from simulations.cluster.observe import Observer
from simulations.cluster.pacing import a_few_at_a_time, is_staged, scaled, wait_for_quiet
from simulations.cluster.pool import Pool
from simulations.cluster.results.agreement import settled
from simulations.local.agent import LocalAgent
from simulations.local.http_requests import Response
from simulations.local.ports import Ports
from simulations.local.scratch import ScratchFolder
from simulations.plans.file import save_plan
from simulations.plans.plan import Plan

pytestmark = pytest.mark.slow

FAST = {"probe_interval": 0.5, "probe_timeout": 0.25, "gossip_interval": 0.05}


@pytest.fixture
def few_are_many(monkeypatch):
    monkeypatch.setattr(pacing, "MAX_SMALL", 1)
    monkeypatch.setattr(pacing, "GROUP_SIZE", 2)
    monkeypatch.setattr(pacing, "QUIET_INTERVAL", 0.2)


def test_timeouts_grow_only_for_a_large_plan_that_is_staged():
    assert [scaled(60, Plan(nodes=nodes, staged=True)) for nodes in (1, 50, 200)] == [60, 60, 240]
    assert scaled(60, Plan.parse({"datacenters": {"east": 30, "west": 30}, "staged": True})) == 72
    assert scaled(60, Plan(nodes=200)) == 240
    assert scaled(60, Plan(nodes=200, staged=False)) == 60


def test_without_the_key_a_plan_is_staged_above_50_nodes():
    assert [is_staged(Plan(nodes=nodes)) for nodes in (50, 51)] == [False, True]
    assert is_staged(Plan(nodes=2, staged=True))


@pytest.mark.parametrize("staged", [True, False, None])
def test_a_written_plan_keeps_true_false_and_unset_apart(staged, tmp_path):
    plan = Plan(nodes=200, staged=staged)

    save_plan(plan, tmp_path / "plan.toml")

    assert Plan.load(tmp_path / "plan.toml").staged is staged
    assert Plan.parse(json.loads(plan.to_json())).staged is staged


def test_partners_are_in_the_same_group_and_datacenter(monkeypatch):
    monkeypatch.setattr(pacing, "GROUP_SIZE", 3)

    class Node(str):
        __slots__ = ()
        datacenter = property(lambda name: name[0])

    found = pacing.partners([Node(name) for name in ("e1", "e2", "e3", "e4", "w1", "w2")])

    east = {"e1": ["e2"], "e2": ["e1"], "e3": ["e1"], "e4": []}
    assert found == east | {"w1": ["w2"], "w2": ["w1"]}


@pytest.mark.virtual_time
async def test_only_a_few_start_at_a_time_and_an_error_stops_the_rest():
    begun, active, most = [], set(), 0

    async def start(number):
        nonlocal most
        begun.append(number)
        active.add(number)
        most = max(most, len(active))
        try:
            await asyncio.sleep(0.5 if number == 20 else 1)
        finally:
            active.remove(number)
        if number == 20:
            raise OSError("refused")

    with pytest.raises(OSError, match="refused"):
        await a_few_at_a_time(start, range(100))

    assert (most, active) == (pacing.AT_A_TIME, set())
    assert begun == list(range(3 * pacing.AT_A_TIME))


def host_that_shows(stats_at):
    """Return a node whose statistics are a function of the seconds since now."""
    clock = asyncio.get_running_loop().time
    began = clock()

    async def call(_method, _path):
        stats = {"health_score": 0, "members": 2} | stats_at(clock() - began)
        return Response(200, None, json.dumps({"Stats": {"serf_lan": stats}}).encode())

    process = SimpleNamespace(running=True, exit_status=-9, tail=str)
    return SimpleNamespace(name="one", agent=SimpleNamespace(call=call, process=process))


def silent_until_30(second):
    if second < 30:
        raise TimeoutError
    return {}


@pytest.mark.virtual_time
@pytest.mark.parametrize(
    "busy_until_30",
    [
        lambda second: {"messages_heard_again": int(10 * min(second, 30))},
        lambda second: {"health_score": int(second < 30)},
        silent_until_30,
    ],
)
async def test_the_wait_ends_when_the_last_agent_shows_quiet(busy_until_30):
    hosts = [host_that_shows(lambda _: {}), host_that_shows(busy_until_30)]
    began = asyncio.get_running_loop().time()

    assert await wait_for_quiet(hosts, 100)

    assert 30 <= asyncio.get_running_loop().time() - began <= 33


@pytest.mark.virtual_time
async def test_the_score_of_an_agent_that_has_nobody_to_probe_is_not_awaited():
    assert await wait_for_quiet([host_that_shows(lambda _: {"health_score": 1, "members": 1})], 100)


@pytest.mark.virtual_time
async def test_the_wait_has_a_bound_and_does_not_outlast_an_agent():
    host = host_that_shows(lambda second: {"messages_heard_again": int(10 * second)})

    assert not await wait_for_quiet([host], 100)

    host.agent.process.running = False
    with pytest.raises(RuntimeError, match="one ended with status -9 before the plan began"):
        await wait_for_quiet([host], 100)


@pytest.mark.parametrize(("staged", "order"), [(None, [3, 4, 0, 1, 2]), (False, [0, 1, 2, 3, 4])])
async def test_only_a_staged_plan_starts_its_seeds_last_and_all_end_with_the_same_seeds(
    monkeypatch, staged, order
):
    monkeypatch.setattr(pacing, "MAX_SMALL", 4)
    started, start = [], LocalAgent.start
    monkeypatch.setattr(LocalAgent, "start", lambda agent: started.append(agent) or start(agent))
    async with AsyncExitStack() as stack:
        folder, observer = stack.enter_context(ScratchFolder("gossip-")), Observer()
        plan = Plan(nodes=5, staged=staged)
        pool = Pool(plan, folder, stack.enter_context(Ports()), None, observer)
        stack.push_async_callback(pool.close)
        stack.push_async_callback(observer.close)

        await pool.begin()

        agents = [host.agent for host in pool.hosts.values()]
        assert started == [agents[number] for number in order]
        for agent in agents[3:]:
            shown = (await agent.call("GET", "/v1/agent/self")).json()["DebugConfig"]
            assert shown["RetryJoinLAN"] == [f"127.0.0.1:{seed.gossip[1]}" for seed in agents[:3]]
        if staged is None:
            adjustment = Path(f"/proc/{agents[0].process.pid}/oom_score_adj")
            assert await asyncio.to_thread(adjustment.read_text) == "1000\n"


@pytest.mark.usefixtures("few_are_many")
def test_a_staged_plan_with_datacenters_and_a_program_runs():
    fire = {"at": 0, "do": "fire", "nodes": "east-004", "name": "across", "datacenter": "west"}
    program = {"name": "idle", "command": ["sleep", "1000"], "ready": ["true"], "nodes": "first:1"}
    keys = {"datacenters": {"east": 5, "west": 1}, "programs": [program], "settings": FAST}
    plan = Plan.parse(keys | {"staged": True, "seconds": 0.5, "steps": [fire]})
    rows = []

    record = run_processes(plan, rows.append)

    assert (record.problems, record.warnings, settled(record)) == ([], [], True)
    stages = [row.what for row in rows if row.at is None]
    assert "joining" in stages
    assert "waiting until the gossip of the joins is over" in stages


def test_an_exception_that_stops_the_loop_is_not_taken_for_ctrl_c():
    def stop_loop(row):
        if "gossip of the joins" in row.what:
            asyncio.get_running_loop().call_soon(sys.exit)  # as from a handler of signals

    with pytest.raises((SystemExit, KeyboardInterrupt)) as raised:
        run_processes(Plan(nodes=1, seconds=0.1, staged=True), stop_loop)

    assert raised.type is SystemExit


@pytest.mark.usefixtures("few_are_many")
def test_a_plan_whose_pool_does_not_become_quiet_runs_with_a_warning(monkeypatch):
    monkeypatch.setattr(experiment, "QUIET_WITHIN", 0.0)

    record = run_processes(Plan(nodes=2, seconds=0.1, staged=True), lambda _row: None)

    assert settled(record)
    assert "had not recovered from their joins" in record.warnings[0]


@pytest.mark.usefixtures("few_are_many")
def test_a_large_plan_that_refuses_stages_gets_a_hint_and_none():
    rows = []

    record = run_processes(Plan(nodes=2, seconds=0.1, staged=False), rows.append)

    assert (record.warnings, settled(record)) == ([], True)
    assert any("remove staged = false" in row.what for row in rows)
    assert not any("gossip of the joins" in row.what for row in rows)


@pytest.mark.usefixtures("few_are_many")
@pytest.mark.parametrize(("staged", "waited"), [(None, "0.1 s"), (True, "0.2 s")])
def test_the_final_timeout_grows_only_with_the_key_and_names_it(monkeypatch, staged, waited):
    monkeypatch.setattr(experiment, "SETTLE_WITHIN", 0.1)
    kill = {"at": 0, "do": "kill", "nodes": "node-001"}
    keys = {"nodes": 2, "seconds": 0.1, "steps": [kill], "settings": {"probe_interval": 60}}

    record = run_processes(replace(Plan.parse(keys), staged=staged), lambda _row: None)

    (problem,) = record.problems
    assert waited in problem
    assert ("staged = true" in problem) is (staged is None)
