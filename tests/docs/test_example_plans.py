"""Runs the plans in docs/examples/ as their comments say."""

import json
import os
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

from tests.support.pages import ROOT
from tests.support.prerequisites import require, require_machines
from tests.support.processes import SIMULATE_WITHOUT_PLOTS

pytestmark = pytest.mark.system


@pytest.fixture
def examples(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    require_machines()
    return shutil.copytree(ROOT / "docs" / "examples", tmp_path / "examples")


def run_plan(folder, *options):
    """Return the exit status, the output and the texts of the failures in the JUnit file."""
    command = [*SIMULATE_WITHOUT_PLOTS, "cluster", "--plan=plan.toml", "--junit=r.xml"]
    done = subprocess.run(
        [*command, *options], cwd=folder, capture_output=True, text=True, timeout=240, check=False
    )
    failures = [one.text for one in ET.parse(folder / "r.xml").iter("failure")]  # noqa: S314
    return done.returncode, done.stdout + done.stderr, failures


@pytest.mark.timeout(260)
def test_the_election_plan_passes_the_worker_and_catches_the_careless_one(examples):
    good, bad = examples / "election", shutil.copytree(examples / "election", examples / "bad")
    plan = (good / "plan.toml").read_text()
    (bad / "plan.toml").write_text(plan.replace("worker.py", "careless.py"))

    with ThreadPoolExecutor() as threads:
        (status, output, _), (bad_status, _, failures) = threads.map(run_plan, [good, bad])

    assert status == 0, output
    assert bad_status == 1
    assert "acted under lock index 2" in "".join(failures)


@pytest.mark.timeout(260)
def test_the_service_with_several_workers_passes_its_plan(examples):
    status, output, _ = run_plan(examples / "asgi_plan")

    assert status == 0, output


@pytest.fixture
def stores(examples, monkeypatch):
    for program in ("redis-server", "etcdctl", "etcd"):
        monkeypatch.setenv("PATH", str(Path(require(program)).parent), prepend=os.pathsep)
    return examples


def cut_off(folder, nodes, *, until):
    """Replace a plan's chaos by a partition that lasts until a command on node-001 has succeeded.

    A failover can take any time on a busy machine, so no drawn fault is certain to be long enough.
    """
    plan = folder / "plan.toml"
    plan.write_text(f"""{plan.read_text().partition("[chaos]")[0]}
        [[steps]]
        at = 1
        do = "partition"
        {nodes}

        [[steps]]
        at = 4
        do = "expect"
        nodes = "node-001"
        within = 120
        throughout = 5
        command = {json.dumps(["sh", "-c", until])}
    """)


def counts(folder):
    return json.loads((folder / "reports/cluster/report.json").read_text())["workload"]


@pytest.mark.timeout(260)
def test_redis_sentinel_loses_the_writes_of_a_master_that_is_cut_off(stores):
    redis = stores / "redis"
    cut_off(
        redis, 'nodes_from = ["./master.sh"]', until='[ "$(./master.sh)" != "${GOSSIP_PEERS%%:*}" ]'
    )

    status, output, _ = run_plan(redis)

    assert status == 1, output
    assert counts(redis)["lost"], output
    assert "acknowledged writes were lost" in output
    assert "node-000" in (redis / "reports/cluster/lost.txt").read_text()


@pytest.mark.timeout(260)
def test_etcd_keeps_its_writes_under_random_faults(stores):
    status, output, _ = run_plan(stores / "etcd", "--seed=4")

    assert status == 0, output
    assert counts(stores / "etcd").items() >= {"lost": 0, "stale": 0}.items()


@pytest.mark.timeout(260)
def test_etcd_shows_no_value_of_a_refused_transaction(stores):
    etcd = stores / "etcd"
    (etcd / "claim.toml").replace(etcd / "plan.toml")

    status, output, _ = run_plan(etcd)

    assert (status, counts(etcd)["refused_but_read"]) == (0, 0), output
    assert counts(etcd)["refused"], output


@pytest.mark.timeout(260)
def test_a_paused_holder_of_an_etcd_lock_loses_updates(stores):
    etcd = stores / "etcd"
    (etcd / "lock.toml").replace(etcd / "plan.toml")

    status, output, _ = run_plan(etcd)

    assert (status, bool(counts(etcd)["lost"])) == (1, True), output


@pytest.mark.timeout(260)
def test_serializable_reads_of_etcd_are_stale(stores):
    etcd = stores / "etcd"
    plan = etcd / "plan.toml"
    plan.write_text(plan.read_text().replace("--consistency=l", "--consistency=s"))
    cut_off(etcd, 'nodes = "node-000"', until="etcdctl endpoint health")

    status, output, _ = run_plan(etcd)

    assert (status, counts(etcd)["lost"]) == (1, 0), output
    assert counts(etcd)["stale"], output
