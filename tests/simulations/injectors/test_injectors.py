"""Every injector must give each case of the table the same effect, or raise an error."""

import json
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from simulations.__main__ import main
from simulations.cluster.mechanism import beyond_own_sockets
from simulations.plans.plan import Plan
from tests import ROOT
from tests.simulations.injectors import fixtures, plans
from tests.simulations.injectors.cases import CASES, OWN_SOCKETS, REFUSED, cases_of
from tests.support.prerequisites import (
    require_machines,
    require_own_sockets,
    require_socket_filters,
    require_tun,
)
from tests.support.processes import SIMULATE_WITHOUT_PLOTS

IN_PLANS = cases_of("plans")
ON_PROCESSES = cases_of("fixture on processes")


def assert_all_hold(results, cases):
    assert set(results) == set(cases)
    found = [f"{name}: {one}" for name, (run, log) in results.items() for one in run.problems(log)]
    assert not found, "\n".join(found)


def plan_file(folder, fault):
    plan = {"nodes": 2, "seconds": 1, "steps": [plans.step_of(fault, {})]}
    (folder / "plan.json").write_text(json.dumps(plan))
    return str(folder / "plan.json")


async def wrongly_accepted(cluster, injector):
    """Try the faults that the fixture lacks or must refuse. Return those that raised nothing."""
    tries = {name: ([fault], (ValueError, KeyError)) for name, fault in REFUSED.items()}
    for name, case in cases_of(injector, lacking=True).items():
        tries[name] = case.faults, case.error_in(injector)
    for name, (faults, error) in list(tries.items()):
        try:
            for fault in faults:
                await fixtures.inject(cluster, fault, {"a": "node1", "b": "node2", "w": "node3"})
            await cluster.heal()
        except error:
            del tries[name]
        await cluster.heal()
    return list(tries)


@pytest.mark.parametrize("name", IN_PLANS)
def test_plan_in_virtual_time(name):
    assert_all_hold({name: plans.in_virtual_time(CASES[name])}, [name])


@pytest.mark.parametrize("name", cases_of("plans", lacking=True))
def test_plan_with_a_fault_that_plans_lack_is_refused(name):
    with pytest.raises(CASES[name].error_in("plans"), match=r"steps\["):
        Plan.parse(plans.schedule({name: CASES[name]}, phase=1)[0])


@pytest.mark.parametrize("name", REFUSED)
def test_plan_in_virtual_time_fails_if_a_fault_does_nothing(name, tmp_path, capsys):
    assert main(["run", plan_file(tmp_path, REFUSED[name])]) in {1, 2}
    assert "steps[0]" in "".join(capsys.readouterr())


@pytest.mark.parametrize("name", cases_of("fixture in virtual time"))
def test_fixture_in_virtual_time(name, gossip_cluster, tmp_path):
    runs, count = fixtures.assign({name: CASES[name]})
    if count > len(gossip_cluster.names):
        gossip_cluster.run(gossip_cluster.add())
    assert_all_hold(gossip_cluster.run(fixtures.run_cases(gossip_cluster, runs, tmp_path)), [name])


def test_fixture_in_virtual_time_refuses(gossip_cluster):
    assert gossip_cluster.run(wrongly_accepted(gossip_cluster, "fixture in virtual time")) == []


@pytest.mark.system
@pytest.mark.timeout(300)
def test_plans_on_processes(tmp_path_factory):
    require_machines()
    require_tun()
    pools = plans.share_out(IN_PLANS)
    with ThreadPoolExecutor() as threads:
        jobs = [
            threads.submit(plans.on_processes, *p, tmp_path_factory.mktemp("pool")) for p in pools
        ]
    assert_all_hold({name: one for job in jobs for name, one in job.result().items()}, IN_PLANS)


@pytest.mark.system
@pytest.mark.timeout(300)
def test_plans_on_own_sockets(tmp_path_factory):
    require_own_sockets()
    # A plan without a partition or a cut does not use this injector.
    cases = {
        name: case
        for name, case in cases_of(OWN_SOCKETS).items()
        if any(fault["do"] in {"partition", "cut"} for fault in case.faults)
    }
    new_folder = tmp_path_factory.mktemp
    with ThreadPoolExecutor() as threads:
        jobs = [
            threads.submit(plans.on_processes, pool, phase, new_folder("pool"), namespaces=False)
            for pool, phase in plans.share_out(cases)
            if pool
        ]
    assert_all_hold({name: one for job in jobs for name, one in job.result().items()}, cases)


@pytest.mark.parametrize("name", IN_PLANS)
def test_own_sockets_refuse_exactly_the_cases_that_they_lack(name):
    plan = Plan.parse(plans.schedule({name: CASES[name]}, phase=1)[0])
    assert bool(beyond_own_sockets(plan)) == bool(CASES[name].error_in(OWN_SOCKETS))


@pytest.mark.system
@pytest.mark.parametrize("name", REFUSED)
def test_plan_on_processes_fails_if_a_fault_does_nothing(name, tmp_path):
    require_machines()
    plan = plan_file(tmp_path, REFUSED[name])
    command = [*SIMULATE_WITHOUT_PLOTS, "cluster", "--plan", plan, "--out", tmp_path / "out"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode in {1, 2}
    assert "steps[0]" in done.stdout + done.stderr


@pytest.mark.timeout(300)
@pytest.mark.gossip_cluster(kind="processes", nodes=fixtures.assign(ON_PROCESSES)[1])
def test_fixture_on_processes(gossip_cluster, tmp_path):
    require_socket_filters()
    runs, _ = fixtures.assign(ON_PROCESSES)
    assert_all_hold(
        gossip_cluster.run(fixtures.run_cases(gossip_cluster, runs, tmp_path)), ON_PROCESSES
    )
    assert gossip_cluster.run(wrongly_accepted(gossip_cluster, "fixture on processes")) == []
