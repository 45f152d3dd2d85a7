"""A plan's programs, expectations and servers on real processes."""

import asyncio
import os
import shlex
import signal
import sys
from pathlib import Path

import pytest

from simulations.cluster.experiment import run_processes
from simulations.cluster.logs import Logs
from simulations.local.agent import ALIVE
from simulations.local.program import LOG_LIMIT, Program, earlier_log
from simulations.local.wait import eventually
from simulations.plans.plan import Plan, PlanError
from tests.simulations.cluster.test_experiment import a_plan, descendants_of, scratch, started  # noqa: F401 - a fixture
from tests.support.prerequisites import require, require_machines

GUEST = """
import asyncio, os, gossip
async def main():
    env = os.environ
    name = "guest-" + env["GOSSIP_NODE"]
    config = gossip.Config.lan(name, bind=env["GOSSIP_ADDRESS"], port=int(env["PORT"]))
    async with gossip.Cluster(config) as cluster:
        await cluster.join(env["GOSSIP_SEEDS"].split(","))
        open(env["GOSSIP_SHARED"] + "/joined", "w").close()
        await asyncio.sleep(600)
asyncio.run(main())
"""
DAEMON = "{ echo $(setsid sleep 600 >&3 3>&- & echo $!) >> daemons; } 3>&1; "
"""Notes its pid only after it is adopted. A walk of the process tree can miss it meanwhile."""


def sh(script):
    return ["sh", "-c", script]


def expect(at, nodes, **fields):
    return {"at": at, "do": "expect", "nodes": nodes, **fields}


def state_of(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except OSError:
        return "gone"


def test_programs_share_the_fate_of_their_node_and_expectations_are_decided(tmp_path):
    app = 'trap "echo bye; exit 9" TERM; echo $PORT | tee -a $GOSSIP_FOLDER/ports; echo $$ > $GOSSIP_FOLDER/pid; sleep 600 & wait'
    is_paused = sh('grep -q "^State:.T" /proc/$(cat $GOSSIP_FOLDER/pid)/status')
    session = "from os import environ as e; from urllib.request import *; urlopen(Request(f'http://{e[\"CONSUL_HTTP_ADDR\"]}/v1/session/create', method='PUT'))"
    steps = {
        "session": expect(0, "node-001", command=[sys.executable, "-c", session]),
        "guest": expect(0, "node-000", within=60, command=sh("test -e $GOSSIP_SHARED/joined")),
        "hangs": expect(0, "node-000", within=0.5, command=sh("echo waiting; sleep 600")),
        "fails": expect(0, "node-000", throughout=60, command=sh("test ! -e seen && touch seen")),
        "nobody": expect(0, "dead:1", alive="all"),
        "wrong": expect(0, "node-000", failed="node-001"),
        "event": expect(0, "node-001", within=60, throughout=0.1, event="deploy"),
        "fire": {"at": 0.2, "do": "fire", "nodes": "node-000", "name": "deploy"},
        "pause": {"at": 1, "do": "pause", "nodes": "node-001", "program": "app", "seconds": 600},
        "short pause": {"at": 1, "do": "pause", "nodes": "node-001", "seconds": 0.1},
        "paused": expect(1.5, "node-001", within=60, throughout=0.3, command=is_paused),
        "again": {"at": 1, "do": "restart", "nodes": "node-000", "program": "app"},
        "kill": {"at": 1, "do": "kill", "nodes": "node-002"},
        "down": expect(1, "node-002", alive="node-000"),
        "restart": {"at": 1.2, "do": "restart", "nodes": "node-002"},
        "same port": expect(1.2, "node-002", within=60, command=sh("test $(grep -c $PORT $GOSSIP_FOLDER/ports) = 2")),
        "leave": {"at": 1.5, "do": "leave", "nodes": "node-003"},
        "left": expect(1.5, "node-000", within=60, left="node-003"),
    }  # fmt: skip
    programs = [
        {"name": "app", "command": sh(app)},
        {"name": "guest", "command": [sys.executable, "-c", GUEST], "nodes": "first:1"},
        {"name": "crash", "command": sh("echo oops; exit 3"), "nodes": "first:1"},
    ]
    data = {"nodes": 4, "servers": 1, "seconds": 2, "programs": programs}
    plan = Plan.parse(data | {"steps": list(steps.values())}, tmp_path)

    record = run_processes(plan, lambda _: None, logs=tmp_path / "logs")

    assert record.problems == []
    assert {list(steps)[one.step]: one.why for one in record.verdicts if not one.met} == {
        "hangs": "still running after 0.5 s",
        "fails": "exit status 1",
        "nobody": "dead:1 selects no node",
        "wrong": "sees node-001 alive",
        "down": "is not running",
    }
    runs = [(run.node, run.ended is None) for run in record.runs if run.program == "app"]
    assert sorted(runs) == [
        ("node-000", False), ("node-000", True), ("node-001", True),
        ("node-002", False), ("node-002", True), ("node-003", False),
    ]  # fmt: skip
    ended = [(run.program, run.status, run.output) for run in record.runs if run.status is not None]
    assert ended == [("crash", 3, "oops\n")]
    assert record.guests == {"guest-node-000"}
    assert ("node-000", "guest-node-000", ALIVE) in [change[1:] for change in record.changes]
    assert "Z bye\n" in (tmp_path / "logs" / "node-003.app.log").read_text()
    assert "agent running" in record.logs["node-000", ""].read_text()


@pytest.mark.system
@pytest.mark.parametrize(
    ("how", "servers"), [(signal.SIGINT, 0), (signal.SIGTERM, 1), (signal.SIGKILL, 3)]
)
async def test_no_daemon_or_etcd_outlives_a_stopped_run(scratch, how, servers):  # noqa: F811
    require("etcd")
    require_machines()
    write = "import os, urllib.request as r; r.urlopen(r.Request(f'http://{os.environ[\"CONSUL_HTTP_ADDR\"]}/v1/kv/a', method='PUT'))"
    uses_store = f'{shlex.quote(sys.executable)} -c "$0" || exit; ' if servers else ""
    plan = a_plan(
        expect(0, "last:1", within=60, command=[*sh(uses_store + DAEMON + "sleep 600"), write]),
        {"at": 59, "do": "partition", "nodes": "last:1"},
        nodes=3, servers=servers, programs=[{"name": "app", "command": sh(DAEMON + "sleep 600")}],
    )  # fmt: skip
    (daemons := scratch / "daemons").touch()
    process = await started(scratch, plan)
    try:
        await eventually(lambda: len(daemons.read_text().split()) == 4, within=90)
        children = descendants_of(process.pid)
        assert set(map(int, daemons.read_text().split())) < set(children)
    finally:
        process.send_signal(how)
        await process.communicate()

    await eventually(lambda: {state_of(pid) for pid in children} <= {"gone", "Z"}, within=20)
    await eventually(lambda: not list((scratch / "tmp").iterdir()), within=20)


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"programs": [{"name": "a", "command": ["no such"]}]}, "programs[0].command cannot run 'no such'"),
        ({"programs": [{"name": "a", "command": ["check"]}]}, "write './check'"),
        ({"steps": [expect(1, "all", command=["./check"])]}, "check is not executable"),
        ({"programs": [{"name": "a", "command": ["true"], "ready": ["check"]}]}, "programs[0].ready cannot run"),
        ({"workload": {"write": ["check"], "read": ["true"]}}, "workload.write cannot run"),
        ({"workload": {"write": ["true"], "read": ["check"]}}, "workload.read cannot run"),
        ({"steps": [{"at": 1, "do": "kill", "nodes_from": ["check"]}]}, "steps[0].nodes_from cannot run"),
        ({"servers": 3}, "servers = 3 needs etcd"),
    ],
)  # fmt: skip
def test_a_missing_executable_is_refused_before_the_start(tmp_path, monkeypatch, fields, text):
    (tmp_path / "check").touch()
    monkeypatch.setenv("ETCD_BIN", str(tmp_path / "none"))

    with pytest.raises(PlanError) as error:
        run_processes(Plan.parse(fields, tmp_path), lambda _: None, logs=tmp_path / "logs")

    assert text in str(error.value)
    assert not (tmp_path / "logs").exists()


async def test_a_daemon_is_paused_and_killed_with_its_program(tmp_path):
    program = Program("a", sh(DAEMON), folder=tmp_path, log=tmp_path / "a.log", environment={})
    try:
        await program.start()
        assert await program.wait() == 0
        daemon = int((tmp_path / "daemons").read_text())
        await program.pause()
        await eventually(lambda: state_of(daemon) == "T", within=20)
        await program.resume()
        assert state_of(daemon) != "T"
        await program.kill()
        assert state_of(daemon) == "gone"
    finally:
        await program.close()


async def test_the_logs_of_programs_and_agents_are_bounded(tmp_path):
    logs = Logs(tmp_path)
    flood = sh(f"head -c {4 * LOG_LIMIT} /dev/zero; echo end")
    program = Program("a", flood, folder=tmp_path, log=logs.of("n", "a"), environment={})
    os.truncate(logs.of("n"), LOG_LIMIT)
    rotating = asyncio.create_task(logs.rotate_periodically())
    try:
        await program.start()
        await program.wait()
    finally:
        rotating.cancel()
        await program.close()

    assert program.log.read_bytes().endswith(b"end\n")
    assert logs.of("n").stat().st_size < 1000
    for log in (program.log, earlier_log(program.log), earlier_log(logs.of("n"))):
        assert log.stat().st_size < 1.1 * LOG_LIMIT
