"""What programs can rely on at second 0: the others are ready, and the names of nodes resolve."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from simulations.cluster.experiment import run_processes
from simulations.plans.plan import Plan
from tests.simulations.cluster.test_programs import expect, sh
from tests.support.prerequisites import require_machines

RUN = """
import json, pathlib, sys
from simulations.cluster.experiment import run_processes
from simulations.cluster.results.record_json import record_json
from simulations.plans.plan import Plan
hosts = pathlib.Path("/etc/hosts").read_text()
record = run_processes(Plan.parse(json.load(sys.stdin), pathlib.Path(sys.argv[1])), lambda _: None)
assert pathlib.Path("/etc/hosts").read_text() == hosts
print(json.dumps(record_json(record)))
"""


def run_isolated(folder, **plan):
    """Run a plan in another process, which keeps its namespaces away from pytest."""
    require_machines()
    data = json.dumps(plan | {"network": "isolated"})
    return json.loads(
        subprocess.check_output([sys.executable, "-c", RUN, folder], input=data, text=True)
    )


@pytest.mark.system
def test_names_follow_joins_and_new_addresses(tmp_path):
    def resolves(name):
        script = f'getent hosts {name} | grep "^$(cat {name}) " && getent hosts localhost'
        return expect(0, "node-000", within=60, command=sh(script))

    before = Path("/etc/hosts").read_bytes()
    app = "test $GOSSIP_ADDRESS = 10.77.0.2 || echo $GOSSIP_ADDRESS > $GOSSIP_NODE; sleep 600"
    ready = "getent hosts node-001 && echo $GOSSIP_NODES > nodes"
    steps = [
        {"at": 0, "do": "restart", "nodes": "node-001", "new_address": True, "with_memory": True},
        {"at": 0, "do": "join", "nodes": "late"},
        *map(resolves, ("node-000", "node-001", "late")),
    ]
    programs = [{"name": "app", "command": sh(app), "ready": sh(ready)}]
    quick = {"probe_interval": 0.2, "probe_timeout": 0.1}  # the old address must fail first

    record = run_isolated(
        tmp_path, settings=quick, nodes=2, seconds=0.1, programs=programs, steps=steps
    )

    assert [verdict["met"] for verdict in record["expectations"]] == [True] * 3
    assert (tmp_path / "nodes").read_text() == "node-000,node-001\n"
    assert Path("/etc/hosts").read_bytes() == before


def test_the_plan_begins_when_every_node_is_ready(tmp_path):
    third_try = sh("echo >> $GOSSIP_NODE; test $(wc -l < $GOSSIP_NODE) = 3")
    programs = [
        {"name": "daemon", "command": sh("sleep 600 &"), "ready": third_try},
        {"name": "setup", "command": sh("touch done"), "ready": sh("test -e done")},
    ]
    steps = [expect(0, "first:1", command=sh("test $(cat node-* | wc -l) = 6"))]
    plan = Plan.parse({"nodes": 2, "seconds": 0.1, "programs": programs, "steps": steps}, tmp_path)
    rows = []

    record = run_processes(plan, rows.append)

    assert record.verdicts[0].met
    assert "waiting until ready: daemon on node-000 and 3 more" in [row.what for row in rows]
    assert Plan.parse(plan.to_dict()) == plan


@pytest.mark.parametrize(
    ("end", "within", "text"),
    [
        ("sleep 600", 2, "was not ready within 2 s"),
        ("exit 3", 600, "ended with exit status 3"),
        ("exit 0", 600, "ended before it was ready"),
    ],
)
def test_a_program_that_is_never_ready_is_an_error(tmp_path, end, within, text):
    app = {
        "name": "app",
        "command": sh(f"echo no port; until test -e again; do sleep 0.05; done; {end}"),
        "ready": sh("test -e once && touch again; touch once; echo refused; exit 1"),
        "ready_within": within,
    }

    with pytest.raises(RuntimeError, match=f"(?s)app on node-000 {text}.* refused\n.*Z no port"):
        run_processes(Plan.parse({"nodes": 1, "programs": [app]}, tmp_path), lambda _: None)
