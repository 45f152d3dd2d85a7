"""Plans with datacenters in virtual time, on whole agents."""

import json
import logging
import os
import random
import subprocess
import time

import pytest

from agent.daemon.daemon import Daemon
from gossip.errors import ConfigError
from simulations.__main__ import main
from simulations.campaign.checkers import CHECKERS
from simulations.cluster.results.comparison import Comparison
from simulations.cluster.results.report import verdict
from simulations.cluster.results.samples import measure
from simulations.cluster.virtual import run_virtual
from simulations.plans.plan import Plan
from simulations.virtual import VirtualLoop
from simulations.virtual_agent import simulated_system
from tests import ROOT
from tests.support.prerequisites import require_machines, require_tun
from tests.support.processes import SIMULATE_WITHOUT_PLOTS

QUICK_WAN = {"probe_interval": 1, "probe_timeout": 0.5}


def step(at, do, nodes="", **fields):
    return {"at": at, "do": do, **({"nodes": nodes} if nodes else {}), **fields}


def table(*steps, **fields):
    return {"datacenters": {"east": 2, "west": 2}, "seconds": 20, "steps": list(steps), **fields}


def record_of(*steps, **fields):
    return run_virtual(Plan.parse(table(*steps, **fields)), 1)


def saved(folder, plan):
    (folder / "plan.json").write_text(json.dumps(plan))
    return str(folder / "plan.json")


def run_json(folder, plan, command="run", *options, env=None):
    done = subprocess.run(
        [*SIMULATE_WITHOUT_PLOTS, command, saved(folder, plan), "--json", "--out", folder / command, *options],
        cwd=ROOT, env=os.environ | (env or {}), capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert done.stdout, done.stderr
    return done.returncode, json.loads(done.stdout)


EVERY_STEP = table(
    step(1, "loss", rate=0.05, seconds=3),
    step(1, "duplicate", rate=0.5, seconds=3),
    step(1, "reorder", rate=0.5, seconds=3),
    step(1, "delay", delay="10ms", seconds=3),
    step(5, "tags", "east-001", tags={"x": "y"}),
    step(5, "ask", "east-001", name="q"),
    step(6, "rotate_key"),
    step(12, "join", "west-007"),
    step(12, "pause", "east-001", seconds=1),
    step(14, "leave", "west-001"),
    step(14, "kill", "east-002", machine=True),
    step(14, "expect", "east-000", failed="east-002", within=30),
    step(15, "disk_damage", "east-002"),
    step(30, "force_leave", "east-000", to="east-002"),
    step(30, "expect", "dc:east", left="east-002", within=10),
    step(32, "restart", "west-001"),
    step(34, "fire", "east-001", datacenter="west", name="across", count=3),
    step(34, "expect", "west-000", event="across", within=10),
    step(36, "cut", "dc:east", to="dc:west"),
    step(36, "expect", "east-000", pool="wan", failed="dc:west", within=25),
    step(62, "fire", "east-001", datacenter="west", name="lost"),
    step(63, "heal"),
    datacenters={"east": 3, "west": 2},
    seconds=64,
    encrypted=True,
    wan_settings=QUICK_WAN,
)


def outcome(report):
    return {
        "failed steps": [problem.partition(" (")[0] for problem in report["problems"]],
        "verdicts": sorted(
            (one["step"], one["node"], one["met"]) for one in report["expectations"]
        ),
        "crossings": [bool(one["reached"]) for one in report["crossings"]],
        "members": {name: pool["members"] for name, pool in report["pools"].items()},
    }


def test_every_step_works_but_a_fire_into_a_cut(tmp_path):
    status, report = run_json(tmp_path, EVERY_STEP)

    found = outcome(report)
    assert status == 1
    assert found["failed steps"] == ["steps[20]"]
    assert "No path to datacenter" in report["problems"][0]
    assert [met for _, _, met in found["verdicts"]] == [True] * 5
    assert found["crossings"] == [True, True, True, False]
    assert report["no_effect"] == []
    assert not [warning for warning in report["warnings"] if "exception" in warning]


@pytest.mark.system
@pytest.mark.timeout(240)  # the plan lasts 64 s, and the repair up to 30 s
def test_every_step_has_the_same_outcome_on_processes(tmp_path):
    require_machines()
    require_tun()

    status, virtual = run_json(tmp_path, EVERY_STEP)
    real_status, real = run_json(tmp_path, EVERY_STEP, "cluster")

    assert (status, outcome(virtual)) == (real_status, outcome(real))


def test_a_seed_repeats_its_trace_in_any_process_and_after_any_other_seed(tmp_path):
    def digests(*options, hash_seed):
        _, report = run_json(
            tmp_path, EVERY_STEP, "run", *options, env={"PYTHONHASHSEED": hash_seed}
        )
        return [result["digest"] for result in report["results"]]

    first, second = digests("--seeds=2", "--jobs=1", hash_seed="1")

    assert digests("--seed=2", hash_seed="2") == [second]
    assert first != second


def test_wan_settings_tune_only_the_wan_pool():
    def noticed(**fields):
        kill = step(5, "kill", "west-000", machine=True)
        figures = measure(record_of(kill, seconds=6, **fields))
        return figures["kill_all_s"], figures["wan_kill_all_s"]

    (lan, wan), (tuned_lan, tuned_wan) = noticed(), noticed(wan_settings=QUICK_WAN)

    assert 4 < lan < 10
    assert 4 < tuned_lan < 10
    assert 30 < wan < 50
    assert 6 < tuned_wan < 12


def test_an_event_crosses_the_slow_link_three_times_at_first_and_then_once():
    record = record_of(
        step(0, "delay", "dc:west", delay="100ms"),
        step(2, "fire", "east-000", datacenter="west"),
        step(4, "fire", "east-000", datacenter="west"),
    )

    times = [record.delays_of(crossing)["west-000"] for crossing in record.crossings]

    assert times == pytest.approx([0.3, 0.1], abs=0.01)


def test_the_report_claims_no_invariant(tmp_path, capsys):
    assert main(["run", saved(tmp_path, table(seconds=1)), "--out", str(tmp_path)]) == 0

    printed = capsys.readouterr().out
    for text in (printed, (tmp_path / "report.md").read_text()):
        assert "invariants are not checked" in text
        assert "agents compute in no time" in text
        assert "Passed: 1 of 1 checks." in text
    assert "No invariant" not in printed
    (result,) = json.loads((tmp_path / "report.json").read_text())["results"]
    assert {"L1", *(one.invariant for one in CHECKERS)} <= set(result["skipped_invariants"])


def test_a_wrong_view_in_the_end_fails_the_run_without_an_expectation(tmp_path, capsys):
    plan = table(
        step(1, "kill", "west-000", machine=True), seconds=2, wan_settings={"silence_grace": 600}
    )

    assert main(["run", saved(tmp_path, plan)]) == 1
    printed = capsys.readouterr().out
    assert "still has west-000 in the WAN pool" in printed
    assert "raise the plan's seconds" in printed


def test_chaos_finds_and_shrinks_a_cut_between_datacenters(tmp_path, capsys):
    plan = table(
        step(0, "expect", "all", pool="wan", alive="all", throughout=40),
        seconds=40,
        wan_settings=QUICK_WAN,
        chaos={"faults": ["border", "duplicate"]},
    )

    status = main(["run", saved(tmp_path, plan), "--seeds=3", "--jobs=1", "--out", str(tmp_path)])

    assert status == 1, capsys.readouterr().out
    smallest = Plan.load(tmp_path / "smallest.toml")
    assert [one.do for one in smallest.steps if one.do != "expect"] == ["partition"]
    assert smallest.wan_settings == QUICK_WAN


def test_overlapping_faults_each_count_their_packets_and_an_idle_one_none():
    record = record_of(
        step(1, "partition", "dc:west", seconds=10),
        step(1, "cut", "dc:east", to="dc:west", seconds=10),
        step(1, "delay", delay="5ms", seconds=10),
        step(1, "loss", "east-001", rate=0.3, seconds=10),
        step(1, "loss", "east-001", to="west-001", rate=1, seconds=10),  # they share no pool
        step(1, "cut", "west-001", to="east-001", seconds=10),
    )

    assert [record.packets[number] > 0 for number in range(6)] == [True] * 4 + [False] * 2


def test_a_loss_at_a_node_drops_tcp_too_as_on_processes():
    record = record_of(
        step(1, "loss", "east-001", rate=1, seconds=15),
        step(1, "expect", "east-000", failed="east-001", within=15),
    )

    assert [verdict.met for verdict in record.verdicts] == [True]


def test_the_cleanup_of_a_killed_agent_does_not_reach_its_next_start(monkeypatch):
    close, start = Daemon.close, Daemon.start
    found = []

    async def close_and_write(daemon):
        (daemon.agent.config.local_dir / "closed").touch()
        await close(daemon)

    async def look_and_start(daemon):
        config = daemon.agent.config
        config.local_dir.mkdir(parents=True, exist_ok=True)
        if config.node_name == "east-001":
            found.append({file.name for file in config.local_dir.iterdir()} & {"started", "closed"})
        (config.local_dir / "started").touch()
        await start(daemon)

    monkeypatch.setattr(Daemon, "close", close_and_write)
    monkeypatch.setattr(Daemon, "start", look_and_start)

    record = record_of(
        step(1, "kill", "east-001"),
        step(1, "restart", "east-001", with_memory=True),
        step(3, "leave", "east-001"),
        step(15, "restart", "east-001", with_memory=True),
        step(17, "restart", "east-001"),
    )

    assert record.problems == []
    assert found == [set(), {"started"}, {"started", "closed"}, set()]


def test_an_agent_that_cannot_start_ends_the_run_with_its_reason(monkeypatch):
    async def refuse(_daemon):
        raise ConfigError("no such luck")

    monkeypatch.setattr(Daemon, "start", refuse)

    with pytest.raises(RuntimeError, match="ended with status 1 instead of starting: no such luck"):
        record_of()


def test_an_exception_that_an_agent_logs_becomes_a_warning(monkeypatch):
    start = Daemon.start

    async def complain(daemon):
        logging.getLogger("agent").error("a task failed", exc_info=KeyError("lost"))
        await start(daemon)

    monkeypatch.setattr(Daemon, "start", complain)

    warnings = record_of(seconds=1).warnings

    assert "An agent logged an exception: a task failed: KeyError('lost')" in warnings


def test_the_clocks_and_the_randomness_are_restored_even_after_an_error():
    def system():
        handlers = list(logging.root.handlers)
        return time.monotonic, time.time, os.urandom, os.fsync, random.getstate(), handlers

    before = system()
    loop = VirtualLoop()

    def fail_inside():
        with simulated_system(loop, 1, logging.NullHandler()):
            assert all(now != earlier for now, earlier in zip(system(), before, strict=True))
            raise KeyError

    with pytest.raises(KeyError):
        fail_inside()
    loop.close()

    assert system() == before


def test_steps_of_one_second_are_listed_in_the_order_of_the_plan():
    record = record_of(step(1, "leave", "east-001"), step(1, "kill", "west-001"), seconds=2)

    assert [deed.what for deed in record.deeds] == ["leave", "kill"]


def test_compare_judges_the_time_of_the_wan_pool():
    def lost(**wan_settings):
        plan = Plan.parse(table(step(1, "kill", "dc:west"), seconds=2, wan_settings=wan_settings))
        return plan, run_virtual(plan, 1)

    (plan, slow), (_, quick) = lost(), lost(**QUICK_WAN)
    figure = "kill noticed by the WAN pool, s"

    assert Comparison(plan, slow, [quick]).far() == [figure]
    same = Comparison(plan, slow, [slow])
    assert verdict(same).startswith("Every compared figure")
    assert same.single_sample() == [figure]
    assert "1 server kill on the agents" in same.caveats()[0]


def test_compare_runs_datacenters_both_ways(tmp_path):
    plan = table(step(1, "fire", "east-001", datacenter="west"), seconds=2)

    _, report = run_json(tmp_path, plan, "compare", "--seeds=2")

    assert report["problems"] == []
    (events,) = (row for row in report["figures"] if row["figure"] == "events")
    assert events["processes"] == events["simulator"] == 1
    assert any("no invariant" in reason for reason in report["reasons"])
