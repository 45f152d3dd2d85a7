"""Runs the guide's monitor and the example consumers beside a real agent."""

import asyncio
import signal
import sys
from contextlib import asynccontextmanager
from functools import partial

import pytest

from gossip import Cluster, Config, MemberFailed, explain
from simulations.local.http_requests import request
from simulations.local.ports import Ports
from simulations.local.process import Process
from simulations.local.wait import eventually
from tests.support.agents import running
from tests.support.pages import ROOT, blocks, section
from tests.support.prerequisites import require_program

pytestmark = pytest.mark.slow

GUIDE = section("guide/library", "Print each failure and its reason")


@asynccontextmanager
async def running_agent(folder, http_port, gossip_port, *flags):
    command = [sys.executable, "-m", "agent", "agent", "-server", "-bootstrap", "-node=node1"]
    command += ["-bind=127.0.0.1", f"-data-dir={folder}/data", *flags]
    command += [f"-http-port={http_port}", f"-serf-lan-port={gossip_port}"]
    command += ["-dns-port=0", "-server-port=0", "-serf-wan-port=0"]

    async def call(method, path, body=b""):
        return (await request(("127.0.0.1", http_port), method, path, body)).json()

    async with Process("agent", command, log=folder / "agent.log") as agent:
        await eventually(lambda: call("GET", "/v1/catalog/nodes"), within=20, what=agent.tail)
        yield call


async def explained(http_port, name):
    command = ["-m", "agent", "explain", f"-http-addr=127.0.0.1:{http_port}", name]
    child = await asyncio.create_subprocess_exec(
        sys.executable, *command, stdout=asyncio.subprocess.PIPE
    )
    return " ".join((await child.communicate())[0].decode().split())


async def test_the_monitor_prints_a_failure_and_disturbs_no_agent(tmp_path):
    (program,) = blocks("python", GUIDE)
    log = tmp_path / "monitor.log"
    with Ports() as ports:
        http, gossip, own = (ports.take() for _ in range(3))
        program = program.replace("8301", str(gossip)).replace("17948", str(own))
        async with (
            running_agent(tmp_path, http, gossip) as call,
            Process("monitor", [sys.executable, "-c", program], log=log) as monitor,
        ):

            async def has_joined():
                return len(await call("GET", "/v1/agent/members")) == 2

            await eventually(has_joined, within=20, what=monitor.tail)
            overview = await call("GET", "/v1/agent/overview")
            assert (overview["State"], overview["Problems"]) == ("well", [])

            async with Cluster(Config.lan("two", bind="127.0.0.1", port=0)) as member:
                await member.join([("127.0.0.1", gossip), ("127.0.0.1", own)])

            # The reason depends on whether the monitor has probed first; the next test pins it.
            await eventually(lambda: "two failed" in log.read_text(), within=30, what=monitor.tail)
            assert [node["Node"] for node in await call("GET", "/v1/catalog/nodes")] == ["node1"]

            monitor.signal(signal.SIGINT)

            async def has_left():
                return (await call("GET", "/v1/agent/overview"))["Counts"]["left"] == 1

            await eventually(has_left, within=20, what=monitor.tail)


async def test_with_the_same_evidence_the_library_says_what_the_command_prints():
    (shown,) = blocks("text", GUIDE)
    async with running("one") as one:
        failures = one.agent.cluster.subscribe(kinds=(MemberFailed,))
        async with Cluster(Config.lan("two", bind="127.0.0.1", port=0)) as member:
            await member.join([one.gossip])
        text = explain(await asyncio.wait_for(anext(failures), 30))

        assert text.startswith(shown.strip())
        assert text in await explained(one.port, "two")


@pytest.mark.parametrize(
    ("program", "example"),
    [(sys.executable, "consume.py"), ("node", "consume.mjs")],
    ids=["python", "node"],
)
@pytest.mark.system
async def test_the_example_consumer_acknowledges_and_resumes(tmp_path, ports, program, example):
    require_program(program)
    http, gossip = ports.take(), ports.take()
    text = (ROOT / "docs/examples/events" / example).read_text()
    (tmp_path / example).write_text(text.replace("8500", str(http)))
    log = tmp_path / "consumer.log"
    consumer = partial(Process, "consumer", [program, str(tmp_path / example)], log=log)
    agent = partial(running_agent, tmp_path, http, gossip, "-event-log-size=2048")

    async def deploy(payload):
        fired = await call("PUT", "/v1/event/fire/deploy?receipts=handled", payload)
        return fired["Receipts"]["Members"]["node1"]

    async with consumer() as first:
        await eventually(lambda: "cannot reach" in log.read_text(), within=20, what=first.tail)
        async with agent() as call:
            await eventually(lambda: call("GET", "/v1/event/consumers"), within=20, what=first.tail)
            assert (await deploy(b"v1"))["State"] == "handled"
            assert (await deploy(b""))["Stderr"] == "the version is missing"
            await first.kill()
            for name in ["deploy", *["other"] * 12]:  # more than the log holds
                await call("PUT", f"/v1/event/fire/{name}")
            await call("PUT", "/v1/event/fire/deploy", b"v2")
            async with consumer():
                assert (await deploy(b"v3"))["State"] == "handled"

    assert [line for line in log.read_text().splitlines() if "cannot reach" not in line] == [
        "deploy v1",
        "events were lost, and a deploy may be among them",
        "deploy v2",
        "deploy v3",
    ]


async def test_the_reader_of_0_9_9_reports_a_loss_only_if_it_has_not_read_the_events(tmp_path):
    saved, log = tmp_path / "cursor", tmp_path / "consumer.log"
    with Ports() as ports:
        http = ports.take()
        program = (ROOT / "tests/data/consume-0.9.9.txt").read_text()
        program = program.replace("8500", str(http)).replace("wait=1m", "wait=50ms")
        command = [sys.executable, "-c", f"import os; os.chdir({str(tmp_path)!r})\n{program}"]
        async with running_agent(tmp_path, http, ports.take(), "-event-log-size=2048") as call:

            async def fire(name):
                await call("PUT", f"/v1/event/fire/{name}")
                return (await call("GET", "/v1/event/feed?after=now"))["Cursor"]

            async def fire_and_see_saved(name):
                end = await fire(name)
                await eventually(lambda: saved.read_text() == end, within=10, what="the save")

            async with Process("consumer", command, log=log):
                await fire_and_see_saved("deploy")
                for _ in range(12):  # more than the log holds
                    await fire_and_see_saved("other")
            async with Process("consumer", command, log=log):
                await fire_and_see_saved("deploy")
            assert log.read_text() == "deploy b''\n" * 2

            for name in ["deploy", *["other"] * 12]:
                await fire(name)
            async with Process("consumer", command, log=log):
                await eventually(lambda: "were lost" in log.read_text(), within=10, what="the loss")
