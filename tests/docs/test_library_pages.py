"""The pages on the library and the fixture are complete, and the example of several workers runs."""

import dataclasses
import re
import sys

import pytest

import gossip
from simulations.fixture.base import Options
from simulations.fixture.virtual import VirtualCluster
from simulations.local.ports import Ports
from simulations.local.process import Process
from simulations.local.wait import eventually
from tests.support.pages import blocks, page, section
from tests.support.port_ranges import take_range

pytestmark = pytest.mark.slow


def test_the_library_page_has_every_exported_name():
    text = page("reference/classes")
    code = " ".join(re.findall(r"`([^`\n]+)`", text))

    assert set(gossip.__all__) - set(re.findall(r"\w+", code)) == set()


def test_the_fixture_page_has_every_action_and_option():
    public = {name for name in dir(VirtualCluster) if not name.startswith("_")}
    options = {field.name for field in dataclasses.fields(Options)}
    for_the_plugin = {
        "keep_clocks_until",
        "start",
        "close",
        "report",
        "check_partition",
        "conclude",
        "catch_up",
        "take_crashes",
    }

    assert (public | options) - for_the_plugin - set(
        re.findall(r"`(?:await )?(\w+)", page("reference/fixture"))
    ) == set()


async def test_the_workers_of_the_example_join_each_other(tmp_path):
    (example,) = blocks("python", section("reference/workers", "Several workers"))
    worker = """
import time
cluster = start_member()
while len(cluster.members()) < 3:
    time.sleep(0.05)
print("three members", flush=True)
time.sleep(600)
"""
    with Ports() as ports:
        command = [
            sys.executable,
            "-c",
            example.replace("17950", str(take_range(ports, 32)[0])) + worker,
        ]
        workers = [Process(name, command, log=tmp_path / name) for name in "abc"]
        async with workers[0], workers[1], workers[2]:
            await eventually(
                lambda: all("three members" in (tmp_path / name).read_text() for name in "abc"),
                within=40,
                what=lambda: "".join(worker.tail() for worker in workers),
            )
