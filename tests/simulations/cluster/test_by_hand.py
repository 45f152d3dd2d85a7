"""Faults that are typed into the demo's terminal. The tutorial's test splits one pool."""

import asyncio
import json
import os
import re
import shlex
import signal
import subprocess
import sys

import pytest

from simulations.cluster.by_hand import FaultsByHand, RefusedError
from simulations.cluster.cluster import LocalCluster
from simulations.local.http_requests import request
from simulations.local.ports import Ports
from simulations.local.wait import eventually
from simulations.local.walls import Walls
from tests import ROOT
from tests.support.prerequisites import require, require_own_sockets, require_program
from tests.support.processes import is_alive
from tests.support.terminal import CTRL_C, CTRL_D, CTRL_Z, on_a_terminal

READY = "Or type a fault here"


@pytest.fixture
def port():
    with Ports() as ports:
        return ports.take()


def demo(port, *arguments):
    return [sys.executable, "-m", "simulations", "agents", f"--http-port={port}", *arguments]


def address_of(name, terminal):
    return "127.0.0.1", int(re.search(rf"{name} +http://127.0.0.1:(\d+)", terminal.printed())[1])


@pytest.mark.parametrize(
    ("line", "answer"),
    [
        ("partiton node1", "No command 'partiton'. Did you mean partition?"),
        ("loss 30%", "The commands are partition, heal, pause"),
        ("kill node1 node10", "No node 'node10'. The nodes are node1, node2."),
        ("kill \x1b[2J", r"No node '\x1b[2J'."),
        ("kill", "as in: kill node2"),
        ("heal node1", "Type heal alone"),
        ("partition node1 node2", "needs two sides"),
        ("pause node1", "Not running: node1. Type: restart node1"),
    ],
)
async def test_a_wrong_command_is_told_what_to_type(tmp_path, line, answer):
    walls = Walls(tmp_path / "cuts")
    cluster = LocalCluster(2, folder=tmp_path, walls=walls)
    cluster.add()
    cluster.add()
    command, *names = line.split()

    with pytest.raises(RefusedError) as refusal:
        await FaultsByHand([cluster], walls).carry_out(command, names)

    await cluster.close()
    assert answer in str(refusal.value)


@pytest.mark.parametrize("wan", [False, True])
async def test_a_partition_names_a_member_that_connects_both_sides(tmp_path, monkeypatch, wan):
    require_own_sockets()
    monkeypatch.setattr("simulations.cluster.by_hand.ASK_WITHIN", 30.0)  # for a busy machine
    walls = Walls(tmp_path / "cuts")
    demo = LocalCluster(2, servers=2 * wan, folder=tmp_path, walls=walls)
    outside = LocalCluster(1, servers=wan, prefix="mine", datacenter="dc2" if wan else "dc1")
    async with demo, outside:
        by_hand = FaultsByHand([demo], walls)
        assert "\n" not in await by_hand.carry_out("partition", ["node2"])
        await by_hand.carry_out("heal", [])
        (guest,) = outside.agents
        await demo.agents[0].join([guest.wan or guest.gossip], wan=wan)

        answer = await by_hand.carry_out("partition", ["node2"])

    assert answer.startswith("cut node2 off from node1.")
    assert f"Still connected to both sides: {'mine1.dc2' if wan else 'mine1'}. " in answer


async def test_a_partition_says_that_it_could_not_look_for_other_members(tmp_path):
    require_own_sockets()
    walls = Walls(tmp_path / "cuts")
    cluster = LocalCluster(2, folder=tmp_path, walls=walls)
    cluster.add()
    cluster.add()

    answer = await FaultsByHand([cluster], walls).carry_out("partition", ["node2"])

    await cluster.close()
    assert "No agent listed its members" in answer


async def test_a_rollout_is_not_shown_again_when_the_first_agent_dies(tmp_path, port):
    async with on_a_terminal(demo(port, "-n", "2", "--interactive"), tmp_path) as terminal:
        await terminal.shows(READY)
        rollout = [
            "event",
            f"-http-addr=127.0.0.1:{port}",
            "-where=app=web",
            "-batch=1",
            "deploy",
            "v2",
        ]
        command = [sys.executable, "-m", "agent", *rollout]
        await asyncio.to_thread(subprocess.run, command, check=True, timeout=60)
        await terminal.shows("event deploy v2")

        await terminal.type("kill node1", "killed node1")
        await request(address_of("node2", terminal), "PUT", "/v1/event/fire/later")

        assert "event deploy" not in await terminal.shows("event later")


async def test_the_demo_ends_when_its_agents_are_killed_from_outside(tmp_path, port):
    async with on_a_terminal(demo(port, "-n", "1", "--interactive"), tmp_path) as terminal:
        printed = await terminal.shows(READY)

        os.kill(int(re.search(r"node1 .* pid (\d+)", printed)[1]), signal.SIGKILL)

        await terminal.shows("All agents have ended.")
        assert await terminal.process.wait(30) == 0


async def test_the_demo_follows_past_a_paused_agent_and_outlives_all_agents(tmp_path, port):
    async with on_a_terminal(demo(port, "-n", "2", "--interactive"), tmp_path) as terminal:
        await terminal.shows(READY)
        second = address_of("node2", terminal)
        terminal.press(CTRL_D)
        await terminal.type("help", "restart NODE...")

        await terminal.type("pause node1", "paused node1")
        await request(second, "PUT", "/v1/event/fire/meanwhile")
        await terminal.shows("event meanwhile", within=9)  # a request to node1 would take 10 s
        await terminal.type("resume", "resumed node1")

        await request(second, "PUT", "/v1/agent/leave")
        await terminal.shows("node2 left")
        await terminal.type("restart node2", "node2 alive    says node1")

        await terminal.type("kill node1 node2", "No agent runs now")
        await terminal.type("restart node1", "restarted node1")
        pid = int(re.search(r"node1 \(pid (\d+)", await terminal.shows(")"))[1])
        await terminal.type("pause node1", "paused node1")
        terminal.press(CTRL_C)

        assert await terminal.process.wait(30) == 0
        assert not is_alive(pid)


@pytest.mark.system
async def test_an_event_cannot_cross_a_cut_between_datacenters(tmp_path, port):
    command = demo(port, "-n", "1", "--datacenters=2", "--interactive")
    async with on_a_terminal(command, tmp_path) as terminal:
        await terminal.shows(READY)

        async def fire(name, within):
            path = f"/v1/event/fire/{name}?dc=dc2"
            answer = await request(("127.0.0.1", port), "PUT", path, within=within)
            return answer.status == 200

        await terminal.type("partition dc2-node1", "cut dc2-node1 off from dc1-node1")
        with pytest.raises(TimeoutError):
            await fire("during", within=1)
        assert "event during" not in terminal.printed()

        await terminal.type("heal", "healed")
        await eventually(lambda: fire("after", within=10), within=60)
        await terminal.shows("event after")


@pytest.mark.system
async def test_with_several_servers_only_a_partition_is_refused(tmp_path, port):
    require("etcd")
    async with on_a_terminal(demo(port, "-n", "2", "--servers=2", "--interactive"), tmp_path) as t:
        await t.shows(READY)

        await t.type("partition node2", "No partition here: the etcd of several servers")
        await t.type("kill node2", "killed node2")


@pytest.mark.system
async def test_in_the_background_the_demo_runs_on_and_leaves_the_input_to_the_shell(tmp_path, port):
    require_program("bash")
    shell = ["bash", "--norc", "--noediting", "+o", "history", "-i"]
    async with on_a_terminal(shell, tmp_path) as terminal:

        async def runs_in_the_background(event):
            # The last line waits in the terminal while the shell sleeps, where the demo sees it.
            await terminal.type("sleep 0.5\necho $((6 * 7))th", "42th")
            await request(("127.0.0.1", port), "PUT", f"/v1/event/fire/{event}")
            await terminal.shows(f"event {event}")

        await terminal.type(f"{shlex.join(demo(port, '-n', '1', '--interactive'))} &", READY)
        await runs_in_the_background("first")
        await terminal.type("fg\nheal", "there is no partition")
        terminal.press(CTRL_Z)
        await terminal.shows("Stopped")
        await terminal.type("bg", "&")
        await runs_in_the_background("second")
        await terminal.type("fg\nheal", "there is no partition")
        terminal.press(CTRL_C)
        await terminal.shows("All agents ended")
        terminal.press(b"exit\n")
        await terminal.process.wait(30)


def test_commands_from_a_pipe_are_answered_and_the_demo_ends_with_its_last_agent(port):
    done = subprocess.run(
        demo(port, "-n", "1", "--interactive", "--json"),
        input=b"\xff\n\nkill node1",
        capture_output=True,
        timeout=60,
        check=True,
    )

    steps = [json.loads(line)["step"] for line in done.stdout.splitlines()]
    assert steps[-3:] == ["command_refused", "command_done", "ended"]


@pytest.mark.parametrize(
    ("ending", "flags"),
    [("", ["--interactive"]), ("EXIT=1", ["--exit"]), ("</dev/null", []), ("| cat", [])],
)
async def test_make_run_is_interactive_only_on_a_terminal(tmp_path, ending, flags):
    require_program("make")
    line = (
        f"make -s -C {shlex.quote(os.fspath(ROOT))} run RUNS= PYTHON=echo {ending}; echo finished"
    )

    outer_make = {"MAKEFLAGS": "", "EXIT": ""}  # it exports the variables of its command line

    async with on_a_terminal(["sh", "-c", line], tmp_path, outer_make) as terminal:
        printed = await terminal.shows("finished")

    assert printed.partition("--keep .run")[2].split() == [*flags, "finished"]
