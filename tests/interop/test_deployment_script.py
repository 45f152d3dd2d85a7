"""Runs docs/examples/events/deploy.sh against real agents and a genuine Serf agent."""

import asyncio
import contextlib
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from gossip.wire.address import join_host_port
from simulations.local.agent import DEFAULT_COMMAND, HOST, LocalAgent
from simulations.local.wait import eventually
from tests import ROOT

pytestmark = pytest.mark.interop

WITHIN = 45
SCRIPT = ROOT / "docs" / "examples" / "events" / "deploy.sh"
SHOWN = """\
$ ./deploy.sh v2
Event ID: 6a2bc537-b6ae-458b-a3d9-5905162222d0
1 handled, 1 unsupported, 1 failed, 1 down
  web-2  failed, exit 3
  web-3  down
v2 is not confirmed everywhere. To ask again: ./deploy.sh v2 6a2bc537-b6ae-458b-a3d9-5905162222d0
"""
UUID = re.compile(r"[0-9a-f]{8}-[0-9a-f-]{27}")


def handler(folder, name):
    """A handler that notes each version, and fails while the file NAME.broken exists."""
    (folder / f"{name}.deployed").touch()
    note = f"echo $(cat) >>{folder}/{name}.deployed"
    return f"-event-handler=user:deploy={note}; test ! -e {folder}/{name}.broken || exit 3"


@pytest.fixture
async def agents(start_serf, ports, tmp_path):
    serf = await start_serf("serf", arguments=[handler(tmp_path, "serf")])
    ours = [
        LocalAgent(
            name, DEFAULT_COMMAND, http_port=ports.take(), gossip_port=ports.take(),
            folder=tmp_path / name, arguments=[handler(tmp_path, name)], fork=True,
        )
        for name in ("web-1", "web-2", "web-3")
    ]  # fmt: skip
    async with contextlib.AsyncExitStack() as stack:
        for agent in ours:
            stack.push_async_callback(agent.process.close)
        await asyncio.gather(*(agent.restart(WITHIN) for agent in ours))
        yield [*ours, serf]


async def join_all(agents):
    async def all_see_all():
        return all([len(await agent.alive()) == len(agents) for agent in agents])

    for agent in agents[1:]:
        await agent.join([agents[0].gossip])
    await eventually(all_see_all, within=WITHIN, every=0.1, what="all see all")


async def lose_first_answer(agent, port):
    """Start a proxy to the agent that hangs up instead of passing on the first answer."""
    answers = 0

    async def relay(reader, writer):
        nonlocal answers
        head = await reader.readuntil(b"\r\n\r\n")
        body = await reader.readexactly(int(re.search(rb"(?i)content-length: (\d+)", head)[1]))
        answer, request = await asyncio.open_connection(*agent.http)
        request.write(head.replace(b"\r\n", b"\r\nConnection: close\r\n", 1) + body)
        data = await answer.read()
        answers += 1
        writer.write(data if answers > 1 else b"")
        request.close()
        writer.close()

    return await asyncio.start_server(relay, HOST, port)


async def test_the_script_fails_until_every_handler_has_succeeded(agents, ports, tmp_path):
    sender, _, paused, _ = agents
    (tmp_path / "deploy.sh").write_text(SCRIPT.read_text())
    (tmp_path / "deploy.sh").chmod(0o755)

    async def run(command, address=sender.http):
        environment = os.environ | {
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
            "CONSUL_HTTP_ADDR": join_host_port(*address),
        }
        done = await asyncio.to_thread(
            subprocess.run, ["sh", "-c", f"{command} 2>&1"], cwd=tmp_path, env=environment,
            stdout=subprocess.PIPE, text=True, timeout=90,
        )  # fmt: skip
        return done.returncode, done.stdout

    def deployed():
        return [(tmp_path / f"{one.name}.deployed").read_text().split() for one in agents]

    await join_all(agents)
    (tmp_path / "web-2.broken").touch()
    paused.process.pause()
    status, output = await run("./deploy.sh v2")
    assert (status, UUID.sub("ID", f"$ ./deploy.sh v2\n{output}")) == (2, UUID.sub("ID", SHOWN))

    # The same ID only asks again: the paused member catches up, and the failure stays.
    paused.process.resume()
    (tmp_path / "web-2.broken").unlink()
    await join_all(agents)
    status, output = await run(output.partition("To ask again: ")[2].strip())
    assert status == 2, output
    assert "2 handled, 1 unsupported, 1 failed\n  web-2  failed, exit 3\n" in output
    assert deployed() == [["v2"]] * 3 + [[]]

    # A new ID runs every handler once more, although the script needs two attempts.
    proxy = HOST, ports.take()
    async with await lose_first_answer(sender, proxy[1]):
        status, output = await run("./deploy.sh v2", proxy)
    assert status == 0, output
    assert "the event may have been fired" in output
    assert output.endswith("3 handled, 1 unsupported\nv2 is deployed\n")
    assert deployed() == [["v2", "v2"]] * 3 + [[]]

    status, output = await run("./deploy.sh v3", proxy)  # nothing listens there any more
    assert status == 1, output
    assert "v3 may or may not be deployed" in output

    # Only a plain event runs Serf's handler.
    status, output = await run("gossip event -wait=60s -handled -serf deploy v4")
    assert status == 0, output
    assert "3 handled, 1 unsupported\n" in output
    await eventually(lambda: deployed() == [["v2", "v2", "v4"]] * 3 + [["v4"]], within=WITHIN)
