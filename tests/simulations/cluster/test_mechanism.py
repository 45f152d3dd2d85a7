"""Without namespaces, a plan runs on the agents' own sockets, or is refused with the reason."""

import errno
import json
import shutil
import subprocess
import sys

import pytest

from simulations.cluster import mechanism
from simulations.plans.plan import Plan, PlanError
from tests import ROOT
from tests.support.no_namespaces import WAYS, without_namespaces
from tests.support.prerequisites import require_machines, require_own_sockets
from tests.support.processes import SIMULATE_WITHOUT_PLOTS

PARTITION = {"at": 0, "do": "partition", "nodes": "last:1", "seconds": 1}
SAID = "The agents cut their own sockets"
SPLIT = {
    "nodes": 2,
    "seconds": 2,
    "steps": [
        PARTITION | {"seconds": 2},
        {"at": 0.1, "do": "fire", "nodes": "first:1", "name": "across"},
        {"at": 0.1, "do": "expect", "nodes": "last:1", "event": "across", "within": 1},
    ],
    # The event is still being sent when the partition ends, so the run settles at once.
    "settings": {"retransmit_mult": 30},
}
"""This plan must fail: its event cannot cross in time."""


@pytest.fixture
def no_namespaces(monkeypatch):
    error = PermissionError(errno.EPERM, "unshare: Operation not permitted")
    monkeypatch.setattr(mechanism, "namespace_error", lambda: error)
    monkeypatch.setattr(mechanism, "remedy_for_namespaces", lambda given: f"mend {given.errno}")
    monkeypatch.setattr(mechanism, "system_obstacle", lambda: "")


def plan_with(*steps, **keys):
    steps = [PARTITION, *({"at": 1} | step for step in steps)]
    return Plan.parse({"seconds": 5, "steps": steps} | keys)


@pytest.mark.usefixtures("no_namespaces")
@pytest.mark.parametrize(
    "plan",
    [
        plan_with(
            {"do": "cut", "nodes": "first:1", "to": "last:1", "udp_only": True}, {"do": "heal"}
        ),
        plan_with({"do": "restart", "nodes": "last:1", "with_memory": True}),
        plan_with(datacenters={"east": 2, "west": 2}),
        plan_with(datacenters={"east": 2, "west": 2}, chaos={"faults": ["border"]}),
        plan_with(servers=1, network="isolated"),
        plan_with(chaos={"faults": ["partition", "cut", "kill", "restart", "pause"]}),
    ],
)
def test_partitions_and_cuts_between_agents_need_no_router(plan):
    assert mechanism.router_for(plan) is None


@pytest.mark.usefixtures("no_namespaces")
@pytest.mark.parametrize(
    ("plan", "named"),
    [
        (plan_with({"do": "loss", "rate": 0.9}), "steps[1]: loss"),
        (plan_with({"do": "disk_full", "nodes": "all"}), "steps[1]: disk_full"),
        (plan_with({"do": "kill", "nodes": "all", "machine": True}), "steps[1]: kill of a machine"),
        (plan_with({"do": "restart", "nodes": "all", "new_address": True}), "steps[1]: restart with new_address"),
        (plan_with(chaos={}), "chaos.faults: loss"),
        (plan_with(chaos={"faults": ["machine"]}), "chaos.faults: machine"),
        (plan_with({"do": "loss", "rate": 1, "nodes": "first:1", "to": "last:1"}), "steps[1]: loss"),
        (plan_with(servers=3), "steps[0]: partition in a plan with several servers"),
        (plan_with({"do": "plaintext", "nodes": "all"}, encrypted=True), "steps[0]: partition in a plan with plaintext"),
        (plan_with({"do": "run", "nodes": "all", "command": ["true"]}), "steps[0]: partition in a plan with programs or commands"),
        (plan_with(programs=[{"name": "web", "command": ["true"]}]), "steps[0]: partition in a plan with programs or commands"),
        (plan_with({"do": "loss", "rate": 1}, programs=[{"name": "web", "command": ["true"]}]), "steps[1]: loss"),
    ],
)  # fmt: skip
def test_anything_else_is_refused_with_its_name_and_the_remedy(plan, named):
    with pytest.raises(PlanError) as error:
        mechanism.router_for(plan)

    first_line = str(error.value).splitlines()[0]
    assert first_line == f"{named} needs network namespaces: mend {errno.EPERM}"


@pytest.mark.usefixtures("no_namespaces")
@pytest.mark.parametrize("step", [{"do": "loss", "rate": 0.5}, {"do": "delay", "delay": 0.1}])
@pytest.mark.parametrize(
    ("keys", "is_offered"),
    [
        ({}, True),
        ({"programs": [{"name": "web", "command": ["true"]}]}, False),
        ({"datacenters": {"east": 2, "west": 2}}, True),
    ],
)
def test_a_refusal_offers_run_only_if_that_takes_the_plan(monkeypatch, step, keys, is_offered):
    monkeypatch.setattr(mechanism, "TUN", "/no/such/device")

    with pytest.raises(PlanError) as error:
        mechanism.router_for(plan_with(step, **keys))

    assert ("`gossip simulate run`" in str(error.value)) == is_offered


@pytest.mark.usefixtures("no_namespaces")
def test_a_system_that_cannot_cut_sockets_either_refuses_a_partition(monkeypatch):
    monkeypatch.setattr(mechanism, "system_obstacle", lambda: "not Linux")

    with pytest.raises(PlanError, match=r"not Linux, so steps\[0\]: partition needs network"):
        mechanism.router_for(plan_with())


def restricted(way, folder):
    """Return the start of a command line for one of `WAYS`, or for a machine with "no ip"."""
    require_own_sockets()
    if way != "denied":
        require_machines()
    if way in WAYS:
        return without_namespaces(way)
    (programs := folder / "bin").mkdir()
    for name in ("sh", "rm"):
        (programs / name).symlink_to(shutil.which(name))
    return ["env", f"PATH={programs}"]


def simulate(start, plan, folder, *flags):
    (folder / "plan.json").write_text(json.dumps(plan))
    command = [*start, *SIMULATE_WITHOUT_PLOTS, "cluster", folder / "plan.json", "--out", folder]
    return subprocess.run([*command, *flags], cwd=ROOT, capture_output=True, text=True, check=False)


@pytest.mark.system
@pytest.mark.parametrize("way", [*WAYS, "no ip"])
def test_without_namespaces_a_partition_stops_an_event(way, tmp_path):
    done = simulate(restricted(way, tmp_path), SPLIT, tmp_path)

    assert done.returncode == 1, done.stderr
    report = json.loads((tmp_path / "report.json").read_text())
    assert report["mechanism"] == "own sockets"
    assert [one["met"] for one in report["expectations"]] == [False]
    assert (report["settled"], report["undelivered"], report["no_effect"]) == (True, 0, [])
    assert SAID in done.stdout
    assert SAID in (tmp_path / "report.md").read_text()


@pytest.mark.system
def test_namespaces_are_used_where_they_work(tmp_path):
    require_machines()

    done = simulate([], SPLIT, tmp_path)

    assert json.loads((tmp_path / "report.json").read_text())["mechanism"] == "namespaces"
    assert "network namespace of its own" in (tmp_path / "report.md").read_text()
    assert SAID not in done.stdout


def test_the_trial_of_namespaces_works_while_sigchld_is_ignored():
    script = (
        "import signal; signal.signal(signal.SIGCHLD, signal.SIG_IGN);"
        "from simulations.cluster.network.trial import namespace_error; namespace_error()"
    )

    done = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, timeout=60, check=False
    )

    assert (done.returncode, done.stderr) == (0, b"")


@pytest.mark.system
def test_without_namespaces_drawn_partitions_run(tmp_path):
    require_own_sockets()
    plan = {"nodes": 3, "seconds": 2, "chaos": {"faults": ["partition", "cut"]}}

    done = simulate(without_namespaces(), plan, tmp_path, "--seed=1", "--json")

    assert done.returncode == 0, done.stderr
    report = json.loads(done.stdout)
    assert report["mechanism"] == "own sockets"
    assert report["deeds"]


@pytest.mark.system
@pytest.mark.parametrize(
    ("way", "remedy"),
    [("no ip", "iproute2"), ("no nftables", "nf_tables"), ("read-only", "systempaths=unconfined")],
)
def test_a_refusal_names_the_missing_part_and_keeps_status_1(way, remedy, tmp_path):
    plan = {"seconds": 1, "steps": [{"at": 0, "do": "loss", "rate": 0.5}]}

    done = simulate(restricted(way, tmp_path), plan, tmp_path)

    assert done.returncode == 1
    assert "steps[0]: loss needs network namespaces: " in done.stderr
    assert remedy in done.stderr
