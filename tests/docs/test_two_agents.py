"""Runs the commands that start two agents by hand."""

from __future__ import annotations

import contextlib
import sys
from typing import TYPE_CHECKING

import pytest

from simulations.local.http_requests import request
from simulations.local.ports import Ports
from simulations.local.process import Process
from simulations.local.wait import eventually
from tests.support.pages import commands, section

if TYPE_CHECKING:
    from pathlib import Path


@pytest.mark.slow
async def test_the_agents_of_the_short_example_find_each_other(tmp_path: Path) -> None:
    one, two = commands("gossip agent", section("reference/agents", "Two agents on one machine"))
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
