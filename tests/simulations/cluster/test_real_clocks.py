"""Agents in virtual time do not depend on the real clocks."""

import json
import subprocess
import sys
import time

import pytest

from simulations.cluster.virtual import run_virtual
from simulations.plans.plan import Plan
from tests import ROOT

pytestmark = pytest.mark.slow

PLAN = {
    "datacenters": {"east": 2, "west": 1},
    "seconds": 12,
    "encrypted": True,
    "steps": [
        {"at": 1, "do": "fire", "nodes": "east-001", "datacenter": "west", "count": 3},
        {"at": 2, "do": "ask", "nodes": "east-001"},
        {"at": 3, "do": "rotate_key"},
        {"at": 8, "do": "restart", "nodes": "east-001", "with_memory": True},
        {"at": 11, "do": "fire", "nodes": "east-001", "datacenter": "west"},
    ],
}
CLOCKS = [
    name + unit
    for name in (
        "time",
        "monotonic",
        "perf_counter",
        "process_time",
        "thread_time",
        "clock_gettime",
    )
    for unit in ("", "_ns")
]
# The clocks are replaced before any import, so that `from time import ...` gets them too.
WITH_JUMPS = f"""
import functools, itertools, sys, time

def read(real, jumps, *arguments):
    return real(*arguments) + next(jumps)

for name in {CLOCKS}:
    jump = int(sys.argv[1]) * (10**9 if name.endswith("_ns") else 1)
    setattr(time, name, functools.partial(read, getattr(time, name), itertools.count(0, jump)))

from simulations.__main__ import main

status = main(["run", sys.argv[2], "--json"])
assert sys.modules["aiohttp.connector"].monotonic is time.monotonic, "not restored"
sys.exit(status)
"""


def test_a_seed_gives_one_trace_while_the_real_clocks_jump_ahead(tmp_path):
    plan = tmp_path / "plan.json"
    plan.write_text(json.dumps(PLAN))

    def digest(seconds_per_read):
        command = [sys.executable, "-c", WITH_JUMPS, str(seconds_per_read), plan]
        return json.loads(subprocess.check_output(command, cwd=ROOT))["results"][0]["digest"]

    assert digest(100) == digest(0)


def test_neither_the_agent_nor_aiohttp_reads_a_real_clock():
    readers = set()

    def note(frame, event, function):
        if event != "c_call" or time.monotonic is real_monotonic:
            return
        is_clock = function.__module__ == "time" and function.__name__ in CLOCKS
        if is_clock or function.__qualname__ == "datetime.now":
            readers.add(frame.f_globals["__name__"])

    real_monotonic = time.monotonic
    earlier = sys.getprofile()
    sys.setprofile(note)
    try:
        run_virtual(Plan.parse(PLAN), 1)
    finally:
        sys.setprofile(earlier)

    assert "simulations.cluster.observe" in readers  # it measures its own CPU time
    assert not {name for name in readers if name.startswith(("agent.", "gossip.", "aiohttp."))}
