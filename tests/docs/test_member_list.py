"""Runs docs/examples/events/list-members.sh, as the manual's handler on real agents and alone."""

import os
import shlex
import shutil
import subprocess
import sys
from contextlib import AsyncExitStack

import pytest

from simulations.local.ports import Ports
from simulations.local.wait import eventually
from tests.support.clients import ours
from tests.support.pages import ROOT, blocks, page

pytestmark = pytest.mark.slow

SCRIPT = ROOT / "docs/examples/events/list-members.sh"
TABLE = """\
Node   Address         Status  Type    Build  Protocol  DC   Segment
web-1  10.0.0.1:8301   alive   client  1.8.7  2         dc1  <default>
web 2  [fd00::2]:8301  alive   unknown
"""


def install_gossip(folder, body, monkeypatch):
    command = folder / "bin" / "gossip"
    command.parent.mkdir()
    command.write_text(f"#!/bin/sh\n{body}\n")
    command.chmod(0o755)
    monkeypatch.setenv("PATH", f"{command.parent}{os.pathsep}{os.environ['PATH']}")


@pytest.mark.parametrize(
    ("gossip", "status", "content"),
    [
        (f"echo '{TABLE}'", 0, "10.0.0.1 web-1\nfd00::2 web 2\n"),
        (f"echo '{TABLE}'; exit 1", 1, "old\n"),
        (f"[ $# = 2 ] || exit 2; echo '{TABLE}'", 0, ""),
        ("exit 2", 2, "old\n"),
    ],
    ids=["success", "error", "no match", "a token that may read no node"],
)
def test_only_a_true_list_replaces_the_file(gossip, status, content, tmp_path, monkeypatch):
    install_gossip(tmp_path, gossip, monkeypatch)
    file = tmp_path / "the hosts"
    file.write_text("old\n")

    with file.open() as reader:
        done = subprocess.run([SCRIPT, file, "-where=app=web"], check=False)
        assert reader.read() == "old\n", "the file was written in place"

    assert (done.returncode, file.read_text()) == (status, content)
    assert sorted(path.name for path in tmp_path.iterdir()) == ["bin", "the hosts"]


@pytest.mark.parametrize("stop", ["kill", "stop"])
async def test_a_member_that_died_while_the_agent_was_down_is_removed(stop, tmp_path, monkeypatch):
    shown = blocks("text", page("reference/delivery").partition("# Keep a list")[2])[0]
    (flag,) = shlex.split(shown)
    shutil.copy(SCRIPT, tmp_path)
    hosts = tmp_path / "hosts"
    install_gossip(tmp_path, f'cd "{ROOT}" && exec "{sys.executable}" -m agent "$@"', monkeypatch)

    async def lists(*names):
        async def is_right():
            return hosts.exists() and hosts.read_text() == "".join(
                f"127.0.0.1 {n}\n" for n in names
            )

        await eventually(is_right, within=30, what=f"a list of {names}")

    async with AsyncExitStack() as stack:
        ports = stack.enter_context(Ports())
        one = ours("web-1", tmp_path, ports, "-tag=app=web")
        join = f"-retry-join=127.0.0.1:{one.gossip[1]}"
        two = ours("web-2", tmp_path, ports, "-tag=app=web", join)
        handler = flag.replace("=./", f'=cd "{tmp_path}" && . ./address && ./')
        balancer = ours("balancer", tmp_path, ports, handler, join)
        (tmp_path / "address").write_text(f"export CONSUL_HTTP_ADDR={balancer.url}\n")
        for agent in (one, two, balancer):
            stack.push_async_callback(agent.process.close)
            await agent.start()
            await agent.ready(30)
        await lists("web-1", "web-2")

        await getattr(balancer.process, stop)()
        await two.process.kill()

        async def has_failed():
            return await one.alive() == {"web-1"}

        await eventually(has_failed, within=60, what="the failure of web-2")
        await balancer.start()
        await lists("web-1")

        await one.leave()
        await lists()
