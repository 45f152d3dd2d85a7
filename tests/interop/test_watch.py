"""Compares ``consul watch`` with ``gossip watch``, at a genuine agent and at ours."""

import asyncio
import contextlib
import json
import os
import sys
from typing import Any
lazy from collections.abc import AsyncIterator
lazy from pathlib import Path

import pytest

from simulations.cluster import LocalCluster
from simulations.local.http_requests import request
from simulations.local.wait import eventually
from simulations.peers import find_peer
from tests import ROOT
from tests.support.agents import running
from tests.support.forwarding import SERVER
from tests.support.peers import elected
from tests.support.processes import output_of

pytestmark = pytest.mark.interop

OURS = [sys.executable, "-m", "agent"]
NODE = {
    "Node": "db",
    "Address": "10.0.0.9",
    "NodeMeta": {"rack": "7"},
    "Service": {"Service": "web", "Tags": ["a", "b"], "Port": 80},
    "Checks": [
        {"CheckID": "c", "Name": "c", "Status": "critical", "ServiceID": "web"},
        {"CheckID": "n", "Name": "n", "Status": "passing"},
    ],
}
EXACT = [["-type=nodes"], ["-type=event"], ["-type=event", "-name=deploy"]]
"""Watches whose ASCII output equals Consul's byte for byte. In the others, Consul adds empty fields
to check definitions, orders some keys differently, and leaves service tags unordered."""
EQUAL = [
    ["-type=services"],
    ["-type=service", "-service=web"],
    ["-type=service", "-service=web", "-tag=a", "-tag=b"],
    ["-type=service", "-service=web", "-passingonly=true"],
    ["-type=service", "-service=none"],
    ["-type=checks"],
    ["-type=checks", "-state=critical"],
    ["-type=checks", "-service=web"],
]
REFUSED = [
    [],
    ["-type=nope"],
    ["-type=service"],
    ["-type=checks", "-state=any", "-service=web"],
    ["-type=nodes", "-tag=x"],
    ["-type=service", "-service=web", "-passingonly=x"],
    ["-type=nodes", "-nonsense"],
    ["-type=nodes", "exit 3"],
    ["-type=nodes", "-shell=false", "/nonexistent/x"],
]


@pytest.fixture(params=["genuine", "ours"])
async def address(request: pytest.FixtureRequest, start_consul: Any) -> AsyncIterator[str]:
    """The address of the agent that both command lines ask. It has a leader and a catalog."""
    async with contextlib.AsyncExitStack() as stack:
        if request.param == "genuine":
            server = await start_consul("server")
            await elected(server)
            yield "{}:{}".format(*server.http)
        else:
            agent = await stack.enter_async_context(running("lead", bootstrap=True, **SERVER))
            yield f"127.0.0.1:{agent.port}"


def host_port(address: str) -> tuple[str, int]:
    host, _, port = address.rpartition(":")
    return host, int(port)


async def put(address: str, path: str, body: Any = None) -> Any:
    data = json.dumps(body).encode() if body is not None else b""
    answer = await request(host_port(address), "PUT", path, body=data)
    assert answer.status == 200, answer.body
    return answer


async def start(program: list[str], address: str, *argv: str) -> asyncio.subprocess.Process:
    return await asyncio.create_subprocess_exec(
        *program,
        "watch",
        *argv,
        cwd=ROOT,
        env=os.environ | {"CONSUL_HTTP_ADDR": address},
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )


async def run(program: list[str], address: str, *argv: str) -> tuple[int | None, str]:
    """Exit code and output of a watch without a handler."""
    process = await start(program, address, *argv)
    out = await output_of(process)
    return process.returncode, out


def said(value: Any) -> Any:
    """Normalize JSON: drop the empty fields of check definitions, and sort strings."""
    if isinstance(value, list):
        texts = all(isinstance(one, str) for one in value)
        return sorted(value) if texts else [said(one) for one in value]
    if not isinstance(value, dict):
        return value
    kept = {key: said(one) for key, one in value.items()}
    if isinstance(definition := kept.get("Definition"), dict):
        kept["Definition"] = {k: v for k, v in definition.items() if v and v != "0s"}
    return kept


async def test_both_print_the_same(address: str) -> None:
    consul = [find_peer("consul")]
    await put(address, "/v1/catalog/register", NODE)
    for name, payload in (("deploy", "v1"), ("other", None), ("deploy", "\u00fc")):
        await put(address, f"/v1/event/fire/{name}", payload)

    async def fired() -> bool:
        return (await run(OURS, address, "-type=event"))[1].count('"ID"') == 3

    async def told() -> bool:
        nodes = (await request(host_port(address), "GET", "/v1/catalog/nodes")).json()
        return all(node["TaggedAddresses"] for node in nodes if node["Node"] != NODE["Node"])

    await eventually(fired, within=10, what="three events", every=0.1)
    await eventually(told, within=20, what="the agent has told the catalog of its node", every=0.1)
    for argv in EXACT:
        ours, theirs = await asyncio.gather(*(run(one, address, *argv) for one in (OURS, consul)))
        assert ours == theirs
        assert ours[0] == 0
    for argv in EQUAL:
        ours, theirs = await asyncio.gather(*(run(one, address, *argv) for one in (OURS, consul)))
        assert (ours[0], said(json.loads(ours[1]))) == (theirs[0], said(json.loads(theirs[1])))


@pytest.mark.parametrize("address", ["genuine"], indirect=True)
async def test_both_reject_the_same_arguments(address: str) -> None:
    consul = [find_peer("consul")]
    for argv in REFUSED:
        ours, theirs = await asyncio.gather(*(run(one, address, *argv) for one in (OURS, consul)))
        assert ours[0] == theirs[0] == 1, argv


async def test_handlers_of_both_get_the_same_input(address: str, tmp_path: Path) -> None:
    files = {"ours": tmp_path / "ours", "theirs": tmp_path / "theirs"}
    programs = {"ours": OURS, "theirs": [find_peer("consul")]}
    processes = [
        await start(
            programs[who],
            address,
            "-type=event",
            f"(cat | tr -d '\\n'; echo \" $CONSUL_INDEX\") >>{file}",
        )
        for who, file in files.items()
    ]

    async def told(count: int) -> None:
        def both() -> bool:
            texts = [file.read_text() if file.exists() else "" for file in files.values()]
            return all(text.count("\n") == count for text in texts)

        await eventually(both, within=20, what=f"{count} lists", every=0.05)

    try:
        for number in range(5):
            await told(number + 1)
            await put(address, f"/v1/event/fire/e{number}", number)
        await told(6)
    finally:
        for process in processes:
            if process.returncode is None:
                process.terminate()
            await process.communicate()
    lines = [file.read_text().splitlines() for file in files.values()]
    assert lines[0] == lines[1]
    assert lines[0][0] == "[] 1"
    assert all(process.returncode == 0 for process in processes)


async def test_consul_watch_runs_an_event_once_although_it_kills_the_agent(tmp_path: Path) -> None:
    file = tmp_path / "input"
    file.touch()

    async def handled(text: str) -> None:
        await eventually(lambda: text in file.read_text(), within=60, what=f"a run for {text}")

    async with LocalCluster(2) as cluster:
        sender, victim = cluster.agents
        # A member's first events are written at once in any case.
        await sender.call("PUT", "/v1/event/fire/first?receipts")
        kill = f"mkdir {tmp_path}/killed && kill -9 {victim.process.pid}"
        handler = f"tee -a {file} | grep deploy && {kill}; true"
        address = "{}:{}".format(*victim.http)
        watch = await start([find_peer("consul")], address, "-type=event", handler)
        try:
            await handled("first")
            event = await sender.fire("deploy")
            await victim.process.wait(20)
            await victim.restart()
            await victim.join([sender.gossip])
            await handled(await sender.fire("last"))
        finally:
            watch.terminate()
            await watch.communicate()

        assert file.read_text().count(event) == 1
        assert [one["Name"] for one in (await victim.events())[0]] == ["last"]
