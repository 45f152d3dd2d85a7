"""One run's figures as the columns of a sweep. "Never" is infinite, and lowers no figure."""

import json
from functools import partial
from math import inf

import pytest

from gossip.swim.members import Status
from simulations.campaign.campaign import Checks
from simulations.cluster import virtual
from simulations.cluster.experiment import run_processes
from simulations.cluster.results.figures import figures
from simulations.cluster.results.history import History
from simulations.cluster.results.record import Record, Sent
from simulations.cluster.results.record_json import record_json
from simulations.cluster.results.samples import FIGURES, measure
from simulations.cluster.results.set_checks import Findings, Gap
from simulations.cluster.virtual import _RecordedWorld, run_virtual
from simulations.commands.process_runs import Task, run_task
from simulations.local.agent import ALIVE, FAILED, LEAVING, LEFT
from simulations.plans.effects import faults_of, with_faults
from simulations.plans.plan import Plan
from simulations.world.host import Host
from tests.simulations.cluster.test_figures import A, B, C, killed_and_noticed, made_up, simulated

pytestmark = pytest.mark.slow

KILL = {"at": 2, "do": "kill", "nodes": C}


def timed(record, name):
    row = measure(record)
    return row[name], row[FIGURES[name].at_least]


def test_a_row_has_every_column_and_only_numbers_that_apply():
    row = measure(made_up(A, B))

    companions = {figure.at_least for figure in FIGURES.values() if figure.at_least}
    assert row.keys() == FIGURES.keys() | companions
    assert {name: value for name, value in row.items() if value is not None} == {
        "false_alarms": 0,
        "healthy_called_failed": 0,
    }


# Kills and events


def test_a_kill_that_one_node_never_noticed_is_infinite_beside_the_time_waited():
    record = killed_and_noticed(a=4)

    assert timed(record, "kill_all_s") == (inf, 30)
    assert measure(record)["detections_missing"] == 1
    assert "Infinity" not in json.dumps(record_json(record))


def test_a_kill_that_a_restart_cut_short_is_not_dropped():
    record = killed_and_noticed()
    record.began("c", 11.5)

    assert timed(record, "kill_all_s") == (inf, 1.5)


def test_a_kill_that_nobody_could_notice_does_not_apply():
    _, record = simulated(KILL | {"nodes": "all"}, seconds=3)

    assert timed(record, "kill_all_s") == timed(record, "first_suspicion_s") == (None, None)


@pytest.mark.parametrize(("stops_at", "expected"), [(11.0, (4, 4)), (30.0, (inf, 20))])
def test_a_witness_that_stops_counts_only_if_it_outlasted_the_others(stops_at, expected):
    record = killed_and_noticed(a=4)
    record.ended("b", stops_at, "leave")

    assert timed(record, "kill_all_s") == expected


def test_a_kill_that_was_never_noticed_raises_the_median_of_a_run():
    record = made_up("a", "b", "c", "d")
    for name, at, took in [("b", 1, 3), ("c", 10, 5)]:
        record.ended(name, at, "kill")
        for by in record.running_at(at, name):
            record.saw(by, name, FAILED, at + took)
    record.ended("d", 39.0, "kill")

    assert timed(record, "kill_all_s") == (5, 3)
    assert figures([record])["kill noticed by all, s"] == 4


def test_an_event_that_a_running_node_lacks_never_reached_all():
    record = made_up(A, B, C)
    record.fired("1", "deploy", A, 2.0)
    record.arrived("1", A, 2.25)
    record.arrived("1", B, 41.0)  # on processes, one can arrive while the run is being stopped

    assert timed(record, "event_all_s") == (inf, 39)
    assert measure(record)["api_delay_s"] == 0.25


# The first suspicion


def test_the_first_suspicion_is_when_the_first_member_table_changed(monkeypatch):
    suspected = []

    class Watching(_RecordedWorld):
        def drain(self, host):
            record = host.node.membership.table.get(C)
            if self.is_recording and record.status is Status.SUSPECT:
                suspected.append(self.second)
            super().drain(host)

    monkeypatch.setattr(virtual, "_RecordedWorld", Watching)

    row = measure(simulated(KILL | {"machine": True}, seconds=3)[1])

    assert row["first_suspicion_s"] == pytest.approx(suspected[0] - 2)
    assert 0 < row["first_suspicion_s"] < row["kill_all_s"] - 3


def test_a_restart_before_any_suspicion_gives_never():
    _, record = simulated(KILL, {"at": 2.01, "do": "restart", "nodes": C}, seconds=3)

    assert timed(record, "first_suspicion_s") == (inf, pytest.approx(0.01))


def test_a_suspicion_from_before_the_kill_is_no_detection():
    _, record = simulated({"at": 0, "do": "pause", "nodes": C, "seconds": 9}, KILL | {"at": 4})

    assert timed(record, "first_suspicion_s") == (None, None)
    assert measure(record)["kill_all_s"] < inf


# Partitions


def cut_off(record, name, at, until, *, back):
    record.did(at, until, "partition", [name])
    record.saw(A, name, FAILED, at + 1)
    if back is not None:
        record.saw(A, name, ALIVE, back)
    return record


def test_a_recovery_counts_from_the_end_of_the_partition():
    record = cut_off(made_up(A, B, C), C, 1, 10, back=13)

    assert timed(record, "partition_recovery_s") == (3, 3)


def test_a_recovery_that_the_next_step_or_the_end_cuts_short_is_never():
    record = cut_off(made_up(A, B, C), C, 1, 10, back=None)
    assert timed(record, "partition_recovery_s") == (inf, 30)

    record.did(12, 14, "pause", [B])
    assert timed(record, "partition_recovery_s") == (inf, 2)


def test_overlapping_partitions_recover_from_the_end_of_the_last():
    record = cut_off(made_up(A, B, C), C, 1, 10, back=11)
    cut_off(record, B, 5, 30, back=32)

    assert timed(record, "partition_recovery_s") == (2, 2)


# Members that are called failed


def test_a_member_is_healthy_until_a_fault_selects_it():
    record = made_up("a", "b", "c", "d")
    record.did(1, 30, "loss", [], 0)
    record.did(2, 2, "kill app", ["a"], 1)
    record.did(3, 3, "fire", ["a"], 2)
    record.did(10, 12, "cut", ["b"], 3)
    record.selected(3, ["c"])
    for about, at in [("b", 5), ("a", 6), ("b", 11), ("c", 11), ("b", 20)]:
        record.saw("d", about, FAILED, at)

    row = measure(record)
    assert (row["healthy_called_failed"], row["false_alarms"]) == (2, 5)


def test_without_a_healthy_member_that_figure_does_not_apply():
    record = made_up(A, B)
    record.did(1, 30, "loss", [A, B], 0)

    assert measure(record)["healthy_called_failed"] is None


def test_a_pause_counts_once_and_only_while_its_process_is_paused():
    record = made_up("a", "b", "c", "d", "e")
    record.did(1, 21, "pause", ["a", "b", "c"], 0)
    record.ended("b", 2, "kill")
    record.did(10, 10, "heal", [], 1)
    record.end_faults(40)
    for by in "de":
        for about, at in [("a", 8), ("b", 8), ("c", 15)]:
            record.saw(by, about, FAILED, at)

    assert measure(record)["paused_called_failed"] == 1


# Traffic


def test_an_idle_member_sends_a_ping_and_an_ack_each_second_and_the_joins_do_not_count():
    settings = {"eager": False}
    steps = [{"at": 20, "do": "heal"}]
    plan = Plan.parse({"nodes": 5, "seconds": 40, "settings": settings, "steps": steps})

    row = measure(run_virtual(plan, 1))

    assert row["packets_per_member_s"] == pytest.approx(2, abs=0.15)
    assert row["bytes_per_member_s"] > 20 * row["packets_per_member_s"]


def test_traffic_is_that_of_the_processes_that_ran_throughout():
    record = made_up("steady", "restarted", "paused")
    record.ended("restarted", 10.0, "restart")
    record.began("restarted", 10.0)
    record.did(12.0, 13.0, "pause", ["paused"])
    for name in record.lives:
        record.sent.before[name] = Sent(10.0, 100, 5000)
        record.sent.after[name] = Sent(20.0, 130, 7000) if name == "steady" else Sent(20.0, 1, 1)

    row = measure(record)
    assert (row["packets_per_member_s"], row["bytes_per_member_s"]) == (3, 200)


def test_a_workload_without_final_reads_has_no_count_of_losses():
    record = Record("processes")
    record.workload = Findings(History(), None, Gap(2.5, 1.0, 3.5), {})

    row = measure(record)
    assert (row["writes_acknowledged"], row["writes_lost"], row["write_gap_s"]) == (0, None, 2.5)


# Both drivers


@pytest.mark.any_seed
@pytest.mark.parametrize("seed", range(1, 4))
def test_checks_and_their_calm_phase_change_no_figure(seed):
    chaos = {"faults": ["kill", "pause", "partition", "loss"], "from": 2, "until": 25}
    steps = [{"at": 1, "do": "fire", "nodes": A}]
    plan = Plan.parse({"nodes": 4, "seconds": 25, "steps": steps, "chaos": chaos})
    drawn = with_faults(plan, faults_of(plan, seed))

    checked = run_virtual(drawn, seed, checks=Checks(drawn, seed))

    assert len(checked.deeds) > 1
    assert measure(run_virtual(plan, seed)) == measure(checked)


@pytest.mark.parametrize("coalesce_period", [0.0, 2.0])
def test_the_recorded_views_equal_the_member_lists(coalesce_period, monkeypatch):
    """A leave begins without an event, and coalesced events lag behind the list."""

    class Comparing(_RecordedWorld):
        def _told(self, host, events):
            super()._told(host, events)
            if self.is_recording and host.name == A:
                view = dict.fromkeys(plan.names, ALIVE)
                view |= {about: status for _, by, about, status in self.record.changes if by == A}
                assert {name: status for name, status in view.items() if status} == host.statuses()

    monkeypatch.setattr(virtual, "_RecordedWorld", Comparing)
    steps = [
        KILL,
        {"at": 3, "do": "partition", "nodes": "node-003", "seconds": 3},
        {"at": 3, "do": "force_leave", "nodes": A, "to": "node-003"},
        {"at": 3.5, "do": "join", "nodes": "new"},
        {"at": 8, "do": "leave", "nodes": B},
        {"at": 14, "do": "force_leave", "nodes": A, "to": C, "prune": True},
    ]
    settings = {"coalesce_period": coalesce_period, "quiescent_period": coalesce_period / 4}
    plan = Plan.parse({"nodes": 5, "seconds": 16, "settings": settings, "steps": steps})

    seen = {status for _, by, _, status in run_virtual(plan, 1).changes if by == A}

    assert {0, LEAVING, LEFT} <= seen


def test_recording_a_kill_reads_no_whole_member_list(monkeypatch):
    monkeypatch.setattr(Host, "statuses", lambda _host: pytest.fail("a pass over all members"))

    _, record = simulated(KILL, {"at": 12, "do": "restart", "nodes": C}, nodes=5, seconds=13)

    assert measure(record)["kill_all_s"] < 10


def test_real_agents_give_traffic_and_the_state_of_the_machine(tmp_path):
    steps = [
        {"at": 1, "do": "fire", "nodes": A},
        {"at": 1.5, "do": "pause", "nodes": C, "seconds": 9},
    ]
    task = Task(Plan.parse({"nodes": 3, "seconds": 3, "steps": steps}), 1)

    run = run_task(partial(run_processes, count_traffic=True), task, tmp_path, lambda _: None)

    row = measure(run.record)
    assert run.record.sent.after.keys() == {A, B}
    assert 0 < 10 * row["packets_per_member_s"] < row["bytes_per_member_s"]
    assert row["api_delay_s"] > 0
    assert row["busy"] == bool(run.busy)
    assert row["first_suspicion_s"] is None
