"""What a node loses when its machine is killed, its power is cut, or its stop takes too long."""

import json
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from simulations.cluster.experiment import run_processes
from simulations.cluster.virtual import run_virtual
from simulations.local import power_disk
from simulations.plans.plan import Plan, PlanError
from tests import ROOT
from tests.simulations.cluster.test_programs import expect, sh
from tests.support.prerequisites import require, require_machines, require_power_disks
from tests.support.processes import SIMULATE_WITHOUT_PLOTS

A, B = "node-000", "node-001"
CUT = {"at": 0, "do": "kill", "nodes": B, "power": True}
LISTEN = "import socket, time; s = socket.create_server(('', 514)); c = s.accept(); time.sleep(600)"
CONNECT_ONCE = """
cd $GOSSIP_FOLDER
if mkdir once; then until exec 3<>/dev/tcp/node-000/514; do sleep 0.1; done; fi
sleep 600
"""
IS_ESTABLISHED = "grep -Eq ':0202 (.* )?01 ' /proc/net/tcp"


def simulate(plan, folder, **environment):
    require_machines()
    command = [*SIMULATE_WITHOUT_PLOTS, "cluster", str(plan), f"--out={folder}/out"]
    return subprocess.run(
        command,
        env=os.environ | environment,
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=240,
        check=False,
    )


def assert_passes(folder, **data):
    (plan := folder / "plan.json").write_text(json.dumps({"nodes": 2, "seconds": 1} | data))
    done = simulate(plan, folder)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.system
def test_a_dead_machine_returns_without_its_connections_and_tells_nobody(tmp_path):
    client = ["bash", "-c", CONNECT_ONCE]
    programs = [
        {"name": "server", "nodes": A, "command": [sys.executable, "-c", LISTEN]},
        {"name": "client", "nodes": B, "command": client, "ready": sh(IS_ESTABLISHED)},
    ]
    is_back = "test -e $GOSSIP_SHARED/back"
    forgot = "! grep ':0202 ' /proc/net/tcp && touch $GOSSIP_SHARED/back"
    spans_the_kill = f"until {is_back}; do sleep 0.1; done; ip route get 10.77.0.1"
    steps = [
        {"at": 0, "do": "run", "nodes": B, "command": sh(spans_the_kill)},
        {"at": 0, "do": "kill", "nodes": B, "machine": True},
        {"at": 0.2, "do": "restart", "nodes": B},
        expect(0.3, B, within=30, command=sh(forgot)),
        expect(0.3, A, within=30, throughout=1, command=sh(f"{is_back} && {IS_ESTABLISHED}")),
    ]
    assert_passes(tmp_path, programs=programs, steps=steps)


@pytest.mark.system
@pytest.mark.timeout(260)
def test_the_etcd_member_of_a_dead_machine_connects_again(tmp_path):
    require("etcd")
    put = (
        "import os, urllib.request as r; address = os.environ['CONSUL_HTTP_ADDR'];"
        "r.urlopen(r.Request(f'http://{address}/v1/kv/a', b'1', method='PUT'), timeout=5)"
    )
    steps = [  # two members have a quorum only if both run
        {"at": 0, "do": "kill", "nodes": B, "machine": True},
        {"at": 0.2, "do": "restart", "nodes": B},
        expect(0.3, B, within=120, command=[sys.executable, "-c", put]),
    ]
    assert_passes(tmp_path, servers=2, steps=steps)


@pytest.mark.system
def test_a_power_cut_drops_unsynced_files_of_program_and_agent_and_keeps_a_disk_full(tmp_path):
    require_power_disks()
    write = """
        cd $GOSSIP_FOLDER; agent=../../../data
        if mkdir $GOSSIP_SHARED/$GOSSIP_NODE; then
            echo kept | tee synced $agent/synced; sync synced . $agent/synced $agent
            echo lost | tee unsynced $agent/unsynced
        fi
        exec sleep 600 <synced
    """
    both = "cd $GOSSIP_FOLDER; for f in . ../../../data; do test {} || exit 1; done"
    has_all = sh(both.format("-s $f/unsynced"))
    # A try can come while the node is still down, and its disk is not yet filled again. Each one
    # needs its own file, or it would reuse the space that such a try took.
    is_full = "! head -c 1000000 /dev/zero >$GOSSIP_FOLDER/big.$$"
    steps = [
        {"at": 0, "do": "run", "nodes": A, "command": has_all},
        {"at": 0, "do": "disk_full", "nodes": B, "program": "idle"},
        CUT,
        {"at": 0.2, "do": "restart", "nodes": B, "with_memory": True},
        expect(0.3, B, within=30, command=sh(both.format("-s $f/synced -a ! -s $f/unsynced"))),
        expect(0.3, B, within=30, command=sh(is_full), program="idle"),
    ]
    programs = [
        {"name": "app", "command": sh(write), "ready": has_all},
        {"name": "idle", "command": ["sleep", "600"]},
    ]
    assert_passes(tmp_path, programs=programs, steps=steps)


@pytest.mark.system
def test_the_report_says_what_a_power_cut_dropped_and_killed(tmp_path):
    require_power_disks()
    write = """
        cd $GOSSIP_FOLDER; echo kept >log; touch conf; sync log conf .
        echo lost | tee conf >>log
        exec sleep 600
    """
    programs = [
        {"name": "app", "command": sh(write), "ready": sh("grep -q lost $GOSSIP_FOLDER/log")},
        {"name": "idle", "command": ["sleep", "600"]},
    ]
    started = "touch $GOSSIP_SHARED/started; exec sleep 600"
    once_started = "until test -e $GOSSIP_SHARED/started; do sleep 0.1; done; echo $GOSSIP_NODE"
    steps = [
        {"at": 0, "do": "run", "nodes": A, "command": sh(started)},
        {"at": 0, "do": "kill", "nodes_from": sh(once_started), "power": True},
    ]
    data = {"nodes": 1, "seconds": 1, "programs": programs, "steps": steps}
    (plan := tmp_path / "plan.json").write_text(json.dumps(data))

    done = simulate(plan, tmp_path)

    report = json.loads((tmp_path / "out/report.json").read_text())
    assert "app: conf emptied, log 5 bytes shorter; idle: the folder held no file" in done.stdout
    assert "WARNING: Program idle had no file in its GOSSIP_FOLDER" in done.stdout
    assert report["no_effect"] == []
    [failure] = report["failures"]
    assert failure.endswith("killed by the power cut")


@pytest.mark.system
@pytest.mark.timeout(260)
def test_redis_loses_writes_in_a_power_cut_unless_it_syncs(tmp_path):
    require_power_disks()
    path = f"{Path(require('redis-server')).parent}{os.pathsep}{os.environ['PATH']}"

    def with_sync(setting):
        plan = ROOT / "docs/examples/redis/power.toml"
        return simulate(plan, tmp_path / setting, SYNC=setting, PATH=path)

    with ThreadPoolExecutor() as threads:
        careless, careful = threads.map(with_sync, ["no", "always"])

    assert careless.returncode == 1, careless.stdout + careless.stderr
    assert "acknowledged writes were lost, all made on node-000" in careless.stdout
    assert careful.returncode == 0, careful.stdout + careful.stderr


@pytest.mark.system
def test_a_machine_that_keeps_its_connections_is_reported(tmp_path):
    (tmp_path / "ss").write_text("#!/bin/sh\necho ESTAB\n")
    (tmp_path / "ss").chmod(0o755)
    steps = [{"at": 0, "do": "kill", "nodes": "all", "machine": True}]
    (plan := tmp_path / "plan.json").write_text(
        json.dumps({"nodes": 1, "seconds": 1, "steps": steps})
    )

    done = simulate(plan, tmp_path, PATH=f"{tmp_path}{os.pathsep}{os.environ['PATH']}")

    assert f"Unlike a dead machine, {A} keeps its connections" in done.stdout


def test_without_root_a_power_cut_is_refused_before_anything_starts(monkeypatch):
    monkeypatch.setattr(power_disk.os, "geteuid", lambda: 1000)
    plan = Plan.parse({"nodes": 2, "seconds": 1, "steps": [CUT]})
    with pytest.raises(PlanError, match=r"steps\[0\]: the power cannot be cut here: it needs root"):
        run_processes(plan, pytest.fail)


def test_virtual_time_refuses_a_power_cut():
    with pytest.raises(PlanError, match="power needs a real disk"):
        run_virtual(Plan.parse({"nodes": 2, "seconds": 1, "steps": [CUT]}), 1)


@pytest.mark.parametrize(("given", "seconds"), [({}, 5), ({"timeout": "1m"}, 60)])
def test_the_timeout_of_a_leave_survives_writing_the_plan(given, seconds):
    leave = {"at": 0, "do": "leave", "nodes": B, **given}
    (step,) = Plan.parse({"nodes": 2, "seconds": 1, "steps": [leave]}).steps
    assert step.timeout == seconds
    assert step.to_dict().keys() == leave.keys()


@pytest.mark.parametrize("by_a_join", [False, True])
def test_a_stop_that_turns_into_a_kill_is_reported(tmp_path, by_a_join):
    def program(node, on_term):
        script = f"trap '{on_term}' TERM; touch $GOSSIP_FOLDER/up; sleep 600 & wait; wait"
        ready = sh("test -e $GOSSIP_FOLDER/up")
        return {"name": f"on-{node}", "nodes": node, "command": sh(script), "ready": ready}

    steps = [
        {"at": 0, "do": "leave", "nodes": A, "timeout": 60},
        {"at": 0, "do": "leave", "nodes": B, "timeout": 60 if by_a_join else 0.1},
    ]
    if by_a_join:
        steps.append({"at": 0.5, "do": "join", "nodes": B})
    data = {"nodes": 3, "seconds": 1, "programs": [program(A, "exit"), program(B, "")]}

    record = run_processes(Plan.parse(data | {"steps": steps}, tmp_path), lambda _: None)

    (warning,) = [text for text in record.warnings if "SIGTERM" in text]
    assert f"on {B}, and was killed because it still ran" in warning
