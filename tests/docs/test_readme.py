"""Runs the programs, commands and requests in the documentation."""

from __future__ import annotations

import contextlib
import re
import shlex
import subprocess
import sys
from functools import cache
from typing import TYPE_CHECKING

import pytest

from simulations.cluster import LocalCluster
from simulations.local.http_requests import request
from simulations.local.ports import Ports
from simulations.local.process import Process
from simulations.local.wait import eventually
from tests.support.pages import ALL, ROOT, blocks, commands, page, section
from tests.support.prerequisites import require_socket_filters

if TYPE_CHECKING:
    from pathlib import Path

EVERYTHING = "\n".join(path.read_text() for path in ALL)
AS_MODULE = EVERYTHING.replace("gossip simulate ", "python -m simulations ")
"""The same, with the simulator's commands in one spelling."""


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


def output_of(program: str) -> list[str]:
    """Run a Python program with leased ports in place of its own, and return its output lines."""
    with Ports() as ports:
        for port in set(re.findall(r"(?<=port=)[1-9]\d*", program)):
            program = re.sub(rf"\b{port}\b", str(ports.take()), program)
        done = subprocess.run(
            [sys.executable, "-c", program],
            capture_output=True,
            text=True,
            timeout=30,
            check=False,
            cwd=ROOT,
        )
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout.splitlines()


def test_the_library_example_runs_and_prints_what_it_says() -> None:
    (first,) = blocks("python", section("samples", "The library"))

    joined, fired, members = output_of(first)

    assert joined.startswith("MemberJoined(member=Member(name='two'")
    assert fired == "UserEvent(ltime=1, name='deploy', payload=b'v2', coalesce=True)"
    assert members == "[('one', 'ALIVE', {}), ('two', 'ALIVE', {'role': 'web'})]"


def test_the_first_example_of_the_library_page_prints_its_event() -> None:
    first, *_ = blocks("python", page("library"))

    assert output_of(first) == ["UserEvent(ltime=1, name='deploy', payload=b'v2', coalesce=True)"]


def test_the_query_example_is_answered() -> None:
    (program,) = blocks("python", section("library-reference", "Queries"))

    printed = output_of(program)

    assert printed == ["QueryAck(node='one')", "QueryAnswer(node='one', payload=b'42')"]


def test_the_handler_example_is_confirmed() -> None:
    (program,) = blocks("python", section("library", "Handle events"))

    assert output_of(program) == ["installing v2", "handled"]


def test_the_example_of_a_call_prints_its_answer() -> None:
    (program,) = blocks("python", section("library", "Call one member"))

    assert "b'HELLO'" in output_of(program)


def test_the_example_for_http_events_prints_a_fired_event() -> None:
    (program,) = blocks("python", section("library-reference", "Events fired over HTTP"))
    driver = """
import asyncio, gossip
async def main():
    async with Cluster(gossip.Config.lan("one", bind="127.0.0.1", port=0)) as one:
        events = one.subscribe(kinds=(gossip.UserEvent,))
        following = asyncio.create_task(follow(one))
        await asyncio.sleep(0)
        await one.fire("deploy", b"v2")
        await anext(events)
    await following
asyncio.run(main())
"""

    (printed,) = output_of(program + driver)

    assert printed.startswith("deploy b'v2' ")


def test_the_retry_join_example_waits_for_its_seed() -> None:
    (program,) = blocks("python", section("library", "Join before the seeds run"))

    assert output_of(program.replace("basicConfig", "disable")) == ["1"]


def test_the_example_of_owners_runs() -> None:
    (program,) = blocks("python", section("library", "Who owns a key"))

    assert output_of(program) == ["one", "None"]


def test_both_members_of_the_example_call_the_same_owner() -> None:
    (program,) = blocks("python", section("library", "Call the owner of a key"))

    assert output_of(program) == ["b'1'", "b'2'"]


def test_the_example_of_a_members_data_runs() -> None:
    (program,) = blocks("python", section("library-reference", "Data of a member"))

    assert output_of(program) == ["b'shards 1-4000'"]


def test_programs_without_asyncio_work_as_the_documentation_says() -> None:
    (threads,) = blocks("python", section("library", "Threads, Flask, Django, Celery"))

    assert output_of(threads) == [
        "UserEvent(ltime=1, name='deploy', payload=b'v2', coalesce=True)",
        "['one']",
    ]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "title"),
    [
        ("samples", "Test your own service"),
        ("fixture", "Test your own service"),
        ("fixture", "Test a program in any language"),
    ],
)
def test_the_fixture_example_passes_in_another_project(
    name: str, title: str, tmp_path: Path
) -> None:
    (example,) = blocks("python", section(name, title))
    if "start_program" in example:
        require_socket_filters()
    (tmp_path / "test_service.py").write_text(example)

    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", str(tmp_path)],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
        cwd=tmp_path,
    )

    assert done.stdout.splitlines()[-1].startswith("1 passed"), done.stdout


@pytest.mark.slow
@pytest.mark.parametrize("command", commands("python -m simulations", AS_MODULE), ids=shlex.join)
def test_every_simulation_of_the_documentation_has_only_options_that_exist(
    command: list[str],
) -> None:
    text = help_of(*command[1:4], "--help")

    for argument in command[4:]:
        if argument.startswith("--"):
            assert argument in text


@pytest.mark.slow
async def test_every_request_of_the_documentation_succeeds() -> None:
    async with LocalCluster(2) as cluster:
        first, second = cluster.agents
        for command in commands("curl", section("http-api", "Examples")):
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


@pytest.mark.slow
@pytest.mark.parametrize("command", commands("gossip ", AS_MODULE), ids=shlex.join)
def test_every_command_of_the_documentation_has_only_flags_that_exist(command: list[str]) -> None:
    text = help_of("-m", "agent", command[1], "-help")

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


@pytest.mark.slow
async def test_the_agents_of_the_short_example_find_each_other(tmp_path: Path) -> None:
    one, two = commands("gossip agent", page("samples"))
    assert "-join=127.0.0.1:8301" in two, "the agents use different ports"
    with Ports() as leased:
        ports = [leased.take() for _ in range(4)]
        # The same commands, with leased ports and a temporary folder.
        moved = {
            "-data-dir": f"-data-dir={tmp_path}/two.d",
            "-dns-port": "-dns-port=0",
            "-serf-lan-port": f"-serf-lan-port={ports[3]}",
            "-http-port": f"-http-port={ports[2]}",
            "-join": f"-join=127.0.0.1:{ports[1]}",
        }
        start_two = [moved.get(argument.partition("=")[0], argument) for argument in two[1:]]
        start_one = [
            *(argument.replace("$HOME/one", f"{tmp_path}/one.d") for argument in one[1:]),
            f"-http-port={ports[0]}",
            f"-serf-lan-port={ports[1]}",
            "-server-port=0",
            "-serf-wan-port=0",
        ]
        http = ("127.0.0.1", ports[0])
        async with contextlib.AsyncExitStack() as stack:
            await start(stack, "one", start_one, tmp_path)
            await eventually(lambda: request(http, "GET", "/v1/agent/self"), within=20, what="one")
            await start(stack, "two", start_two, tmp_path)

            async def both() -> bool:
                members = (await request(http, "GET", "/v1/agent/members")).json()
                return {member["Name"] for member in members} == {"one", "two"}

            await eventually(both, within=20, what="both are members")


async def start(
    stack: contextlib.AsyncExitStack, name: str, arguments: list[str], folder: Path
) -> None:
    process = Process(name, [sys.executable, "-m", "agent", *arguments], log=folder / name)
    stack.push_async_callback(process.close)
    await process.start()
