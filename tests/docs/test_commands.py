"""Checks the commands of all pages against their help, and sends the common requests."""

import shlex
import subprocess
import sys
from functools import cache

import pytest

from simulations.cluster import LocalCluster
from simulations.local.http_requests import request
from tests.support.pages import ALL, ROOT, commands

pytestmark = pytest.mark.slow

EVERYTHING = "\n".join(path.read_text() for path in ALL)
AS_MODULE = EVERYTHING.replace("gossip simulate ", "python -m simulations ")
"""The same, with the simulator's commands in one spelling."""
REQUESTS = """
```sh
curl 'http://127.0.0.1:8500/v1/agent/members?pretty'
curl 'http://127.0.0.1:8500/v1/agent/members?index=1&wait=1s'
curl 'http://127.0.0.1:8500/v1/agent/self'
curl -X PUT 'http://127.0.0.1:8500/v1/agent/join/127.0.0.1:8311'
curl -X PUT 'http://127.0.0.1:8500/v1/agent/force-leave/two'
curl -X PUT -d 'v2' 'http://127.0.0.1:8500/v1/event/fire/deploy?node=one'
curl 'http://127.0.0.1:8500/v1/event/list?name=deploy'
curl 'http://127.0.0.1:8500/v1/coordinate/nodes'
curl 'http://127.0.0.1:8500/v1/catalog/datacenters'
curl 'http://127.0.0.1:8500/v1/status/leader'
curl 'http://127.0.0.1:8500/v1/status/peers'
curl -X PUT 'http://127.0.0.1:8500/v1/agent/leave'
```
"""


@cache  # many examples share a command
def help_of(*arguments: str) -> str:
    done = subprocess.run(
        [sys.executable, *arguments],
        capture_output=True,
        text=True,
        timeout=30,
        check=False,
        cwd=ROOT,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.parametrize("command", commands("python -m simulations", AS_MODULE), ids=shlex.join)
def test_every_simulation_of_the_documentation_has_only_options_that_exist(
    command: list[str],
) -> None:
    text = help_of(*command[1:4], "--help")

    for argument in command[4:]:
        if argument.startswith("--"):
            assert argument in text


async def test_the_common_requests_succeed() -> None:
    async with LocalCluster(2) as cluster:
        first, second = cluster.agents
        for command in commands("curl", REQUESTS):
            method, body = "GET", b""
            arguments = iter(command[1:])
            for argument in arguments:
                if argument == "-X":
                    method = next(arguments)
                elif argument == "-d":
                    body = next(arguments).encode()
                else:
                    target = argument.removeprefix("http://127.0.0.1:8500")
            target = target.replace("127.0.0.1:8311", "{}:{}".format(*second.gossip))

            answer = await request(first.http, method, target, body, within=10)

            assert answer.status == 200, command


@pytest.mark.parametrize("command", commands("gossip ", AS_MODULE), ids=shlex.join)
def test_every_command_of_the_documentation_has_only_flags_that_exist(command: list[str]) -> None:
    text = help_of("-m", "agent", command[1], "-help")
    if "gossip help connection" in text:
        text += help_of("-m", "agent", "help", "connection")

    for argument in command[2:]:
        if argument.startswith("-"):
            assert f"  {argument.partition('=')[0]}" in text


def test_the_packet_of_the_documentation_decodes() -> None:
    (command,) = commands("gossip decode", EVERYTHING)
    done = subprocess.run(
        [sys.executable, "-m", "agent", *command[1:]],
        capture_output=True,
        text=True,
        timeout=30,
        check=True,
        cwd=ROOT,
    )

    assert '"nackResp"' in done.stdout
