"""Figures and reports derived from constructed records."""

import itertools
lazy from pathlib import Path

import pytest

from simulations.__main__ import main
from simulations.cluster.experiment import Interrupted
from simulations.cluster.results.agreement import recoveries, settled, wrong_entries
from simulations.cluster.results.alarms import false_alarms
from simulations.cluster.results.comparison import Comparison
from simulations.cluster.results.figures import figures
from simulations.cluster.results.live import Row, comparison_lines, live_table, record_lines
from simulations.cluster.results.reach import detections, event_reaches, undelivered
from simulations.cluster.results.record import ONE_WAY, Record
from simulations.cluster.results.report import (
    MEANINGS,
    comparison_document,
    figure_table,
    record_document,
)
from simulations.cluster.results.samples import api_delay
from simulations.cluster.results.story import lanes
from simulations.commands import cluster as commands
from simulations.local.agent import ALIVE, FAILED
from simulations.plans.plan import Plan
from simulations.reports.scenario import Lines
from simulations.world.world import NotReachedError

pytestmark = pytest.mark.slow

NAMES = ("a", "b", "c")


def three() -> Record:
    record = Record("processes")
    record.begin(NAMES)
    return record


def killed(record: Record, *, noticed: dict[str, float]) -> Record:
    """c is killed at second 10, and noticed by others some seconds later."""
    record.ended("c", 10.0, "kill")
    record.did(10.0, 10.0, "kill", ["c"])
    for by, after in noticed.items():
        record.saw(by, "c", FAILED, 10.0 + after)
    return record


def test_event_delays_count_from_firing_at_the_other_nodes() -> None:
    record = three()
    record.arrived("1", "b", 5.2)  # may precede the response to the fire request
    record.fired("1", "deploy", "a", 5.0)
    record.arrived("1", "a", 5.1)
    record.arrived("1", "c", 5.4)
    record.arrived("1", "b", 9.0)  # it is listed again
    assert event_reaches(record)["1"].times == pytest.approx([0.2, 0.4])
    assert undelivered(record) == 0
    assert api_delay(record) == pytest.approx(0.1)

    record.ended("c", 8.0, "kill")
    assert event_reaches(record)["1"].times == pytest.approx([0.2, 0.4])


def test_an_event_that_a_node_never_showed_is_missing() -> None:
    record = three()
    record.fired("1", "deploy", "a", 5.0)
    record.arrived("1", "a", 5.1)
    assert undelivered(record) == 2
    record.ended("b", 6.0, "leave")
    assert undelivered(record) == 1, "of nodes that ended nothing is expected"
    record.ended("a", 6.0, "kill")
    assert undelivered(record) == 0, "it ended with its node"
    record.arrived("1", "b", 5.5)
    assert undelivered(record) == 1, "others have it to pass on"


def test_kill_is_detected_once_per_surviving_node() -> None:
    record = killed(three(), noticed={"a": 4.0, "b": 5.0})
    record.saw("a", "c", FAILED, 30.0)
    assert detections(record) == {"c at 10.0 s": [4.0, 5.0]}
    assert false_alarms(record) == 0


def test_restart_before_detection_counts_as_no_detection() -> None:
    record = killed(three(), noticed={})
    record.began("c", 12.0)
    record.saw("a", "c", FAILED, 20.0)
    assert detections(record) == {}
    assert false_alarms(record) == 1, "it runs"


def test_failure_of_a_paused_node_is_not_a_false_alarm() -> None:
    record = three()
    record.did(5.0, 8.0, "pause", ["b"])
    record.saw("a", "b", FAILED, 7.0)
    record.saw("c", "b", FAILED, 8.5)
    assert false_alarms(record) == 1


def test_recovery_ends_when_the_last_view_is_correct() -> None:
    record = killed(three(), noticed={"a": 4.0, "b": 5.0})
    first, *_ = recoveries(record)
    assert (first.deed.what, first.took) == ("kill", 5.0)
    assert settled(record)


def test_recovery_is_none_if_the_next_step_comes_first() -> None:
    record = killed(three(), noticed={"a": 4.0, "b": 5.0})
    record.did(12.0, 12.0, "loss", ["a"])
    assert [one.took for one in recoveries(record)] == [None, pytest.approx(3.0)]


def test_an_agreement_that_ends_before_the_next_step_says_how_long_it_held() -> None:
    record = killed(three(), noticed={"a": 4.0, "b": 5.0})
    record.saw("a", "b", FAILED, 15.5)

    assert "all agreed 5.00 s later, but only for 0.50 s" in "\n".join(record_lines(record))


def test_a_kill_does_not_borrow_the_agreement_of_a_restart_that_follows_at_once() -> None:
    record = killed(three(), noticed={})
    record.began("c", 10.5)
    record.did(10.5, 10.5, "restart", ["c"])
    for about in NAMES:
        record.saw("c", about, ALIVE, 11.5)

    assert [one.took for one in recoveries(record)] == [None, 1.0]


def test_a_step_on_a_program_does_not_cut_a_recovery_short() -> None:
    record = killed(three(), noticed={"a": 4.0, "b": 5.0})
    record.did(12.0, 12.0, "kill app", ["a"])
    assert recoveries(record)[0].took == 5.0


def test_a_restarted_node_has_to_see_everybody_and_be_seen() -> None:
    record = killed(three(), noticed={"a": 4.0, "b": 5.0})
    record.began("c", 20.0)
    record.did(20.0, 20.0, "restart", ["c"])
    for by, about, at in [("a", "c", 21.0), ("b", "c", 22.0), ("c", "c", 20.5), ("c", "a", 21.0)]:
        record.saw(by, about, ALIVE, at)
    assert not settled(record)
    record.saw("c", "b", ALIVE, 23.0)
    assert settled(record)
    assert recoveries(record)[-1].took == pytest.approx(3.0)


def test_recovery_counts_from_the_end_of_a_fault() -> None:
    record = three()
    record.did(10.0, 30.0, "partition", ["a"])
    record.did(20.0, 20.0, "fire", ["a"])
    for by, about in [("b", "a"), ("a", "b"), ("a", "c"), ("c", "a")]:
        record.saw(by, about, FAILED, 15.0)
        record.saw(by, about, ALIVE, 32.0)
    assert recoveries(record)[0].took == pytest.approx(2.0)
    assert max(wrong for _, wrong in wrong_entries(record)) == 4
    assert figures([record])["views right after a cut, s"] == pytest.approx(2.0)


def test_a_run_says_what_went_wrong() -> None:
    record = three()
    record.problems.append("5.0 s fire a: no answer")
    record.saw("a", "b", FAILED, 7.0)
    text = "\n".join(record_lines(record))
    assert "PROBLEM: 5.0 s fire a: no answer" in text
    assert "Some node did NOT show exactly the running nodes alive in the end." in text


def test_a_comparison_names_the_figures_that_are_far_apart() -> None:
    real = killed(three(), noticed={"a": 4.0, "b": 5.0})
    near = killed(three(), noticed={"a": 3.9, "b": 5.1})
    far = killed(three(), noticed={"a": 4.0, "b": 9.0})

    assert Comparison(Plan(), real, [near]).far() == []
    assert Comparison(Plan(), real, [far]).far() == [
        "kill noticed by a node, s",
        "kill noticed by all, s",
    ]
    assert "Further apart than 15 %, or on one side only: kill noticed" in "\n".join(
        comparison_lines(Comparison(Plan(), real, [far]))
    )  # fmt: skip


def test_figure_is_far_if_missing_on_exactly_one_side() -> None:
    noticed = killed(three(), noticed={"a": 4.0, "b": 5.0})
    nobody_noticed = killed(three(), noticed={})
    missing = [
        "kill noticed first, s",
        "kill noticed by a node, s",
        "kill noticed by all, s",
    ]

    assert Comparison(Plan(), noticed, [nobody_noticed]).far() == missing
    assert Comparison(Plan(), nobody_noticed, [noticed]).far() == missing
    assert Comparison(Plan(), nobody_noticed, [nobody_noticed]).far() == []


def test_report_labels_figures_and_gives_the_replay_command() -> None:
    record = three()
    record.did(1.0, 4.5, "partition", ["node-000"])
    record.facts |= {"CPU of an agent, %": 0.5, "packets_delayed": 3}

    report = record_document(Plan(name="mine"), record, "the command").lines

    assert figures([record]).keys() <= MEANINGS.keys()
    assert "Again: `the command`" in report
    rows = [line.strip("| ").split(" | ") for line in report if line.startswith("| ")]
    assert ["1.0 to 4.5", "partition", "node-000"] in [row[:3] for row in rows]
    assert [MEANINGS["CPU of an agent, %"], "0.5 % of a core"] in rows
    assert ["Packets delayed", "3"] in rows


def test_events_fired_together_are_all_counted() -> None:
    record = three()
    for key in ("1", "2", "3"):
        record.fired(key, "deploy", "a", 5.0)
        record.arrived(key, "b", 5.1)

    plots = dict(record_document(Plan(name="mine"), record, "the command").plots)

    events = plots["events.png"]
    assert isinstance(events, Lines)
    assert events.note.startswith("n = 6: 3 events ")
    assert len(events.curves) == 3


@pytest.mark.parametrize(
    ("step", "followed"),
    [("fire", "all agreed 5.00 s later"), ("loss", "no agreement before the next step")],
)
def test_a_fired_event_has_no_recovery_time_and_ends_none(step: str, followed: str) -> None:
    record = killed(three(), noticed={"a": 4.0, "b": 5.0})
    record.did(12.0, 12.0, step, ["a"])

    report = record_document(Plan(name="mine"), record, "the command").lines

    assert f"| 10.0 | kill | c | {followed} |" in report
    assert ("| 12.0 | fire | a |  |" in report) is (step == "fire")


def test_one_table_gives_each_figure_with_its_unit() -> None:
    record = killed(three(), noticed={"a": 4.0, "b": 5.0})
    record.fired("1", "deploy", "a", 5.0)
    record.arrived("1", "a", 5.0001)
    record.arrived("1", "b", 5.0004)
    record.arrived("1", "c", 5.0006)

    found = {row[0]: row[1] for row in figure_table(record)[1]}

    assert found[MEANINGS["events"]] == "1"
    assert found[MEANINGS["event at all, s"]] == "0.6 ms"
    assert found[MEANINGS["kill noticed by all, s"]] == "5 s"


def test_timeline_has_one_lane_per_member() -> None:
    record = killed(three(), noticed={"a": 4.0, "b": 5.0})
    record.began("late", 20.0)
    record.saw("a", "late", ALIVE, 21.0)
    record.did(11.0, 12.0, "pause", ["a"])
    record.length = 30.0

    story = lanes(record, "Title")

    found = {lane.name: lane for lane in story.lanes}
    assert list(found) == ["a", "b", "c", "late"]
    assert found["a"].states == [(0.0, 30.0, "alive")]
    assert found["a"].stopped == [(11.0, 12.0)]
    assert found["c"].states == [
        (0.0, 14.0, "alive"), (14.0, 15.0, "disputed"), (15.0, 30.0, "failed")
    ]  # fmt: skip
    assert found["c"].stopped == [(10.0, 30.0)]
    assert found["late"].states == [(0.0, 21.0, "unknown"), (21.0, 30.0, "alive")]
    assert [(step.at, step.what, step.whom) for step in story.plan] == [
        (10.0, "kill", "c"),
        (11.0, "pause", "a"),
    ]


def test_large_timeline_shows_only_members_that_changed() -> None:
    record = Record("processes")
    record.begin(f"node-{number:03}" for number in range(100))
    record.did(1.0, 2.0, "pause", ["node-050"])
    record.length = 9.0

    story = lanes(record, "Title")

    assert [lane.name for lane in story.lanes] == ["node-050"]
    assert story.note.startswith("1 of n = 100 members; the rest ran all the time")


def test_share_plot_includes_uninformed_nodes_and_starts_at_zero() -> None:
    record = killed(three(), noticed={"a": 4.0})

    document = record_document(Plan(name="mine"), record, "the command")

    (plot,) = (plot for file, plot in document.plots if file == "detection.png")
    assert isinstance(plot, Lines)
    assert plot.curves[0].points == [(0.0, 0.0), (4.0, 50.0), (4.2, 50.0)]
    assert plot.title.startswith("mine, 5 agents: ")
    assert plot.note.startswith("n = 2: 1 kill ")


def test_problems_on_either_side_fail_the_comparison(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    calm, troubled = three(), three()
    troubled.problems.append("events are missing")
    comparison = Comparison(Plan(), three(), [calm, troubled])
    assert comparison.problems == ["simulator, seed 2: events are missing"]
    assert comparison.to_dict()["problems"] == comparison.problems
    assert "PROBLEM: simulator, seed 2: events are missing" in list(comparison_lines(comparison))
    report = comparison_document(comparison, "the command").lines
    assert "Again: `the command`" in report
    assert "* did not work: simulator, seed 2: events are missing" in report

    monkeypatch.setattr(commands, "compare_with_virtual", lambda *_: comparison)
    assert main(["compare", "--out", str(tmp_path)]) == 1
    monkeypatch.setattr(
        commands, "compare_with_virtual", lambda *_: Comparison(Plan(), three(), [calm])
    )
    assert main(["compare", "--out", str(tmp_path)]) == 0


def test_a_problem_of_several_seeds_is_shown_once() -> None:
    real, *virtual = (three() for _ in range(5))
    for record in (real, virtual[0], virtual[1], virtual[3]):
        record.problems.append("events are missing")
    comparison = Comparison(Plan(), real, virtual)

    shown = ["processes: events are missing", "simulator, seeds 1, 2, 4: events are missing"]
    lines = [line for line in comparison_lines(comparison) if "are missing" in line]
    assert lines == [f"PROBLEM: {problem}" for problem in shown]
    assert f"* did not work: {shown[1]}" in comparison_document(comparison, "the command").lines
    assert len(comparison.to_dict()["problems"]) == 4


def test_the_progress_of_a_comparison_counts_no_failures(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def compare(_plan, _seeds, _on_progress, _save, done):
        done(1)
        raise NotReachedError("stopped here")

    monkeypatch.setattr(commands, "compare_with_virtual", compare)
    seconds = itertools.count(step=11)
    monkeypatch.setattr("simulations.commands.terminal.time.monotonic", lambda: next(seconds))

    main(["compare", "--seeds=2", "--out", str(tmp_path)])

    assert "1/2 runs, 11 s" in capsys.readouterr().err


def test_the_live_table_counts_one_step_in_the_singular(tmp_path: Path) -> None:
    (tmp_path / "one.toml").write_text('[[steps]]\nat = 1\ndo = "heal"\n')
    lines: list[str] = []

    live_table(Plan.load(tmp_path / "one.toml"), lines.append)

    assert "then 1 step in " in lines[0]


def test_interrupted_comparison_keeps_the_process_report(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def stopped(*_: object, **_options: object) -> Record:
        raise KeyboardInterrupt

    real = killed(three(), noticed={"a": 4.0, "b": 5.0})
    real.facts[ONE_WAY] = 0.001
    monkeypatch.setattr("simulations.cluster.compare.run_processes", lambda *_, **_options: real)
    monkeypatch.setattr("simulations.cluster.compare.run_virtual", stopped)

    assert main(["compare", "--out", str(tmp_path)]) == 130

    report = (tmp_path / "report.md").read_text()
    assert "**Not complete: still to come: the simulated nodes.**" in report
    assert "Time until all nodes noticed a kill (median) | 5 s |" in report


@pytest.mark.parametrize("command", ["cluster", "compare", "simulate"])
def test_interrupted_plan_writes_a_partial_report(
    command: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    record = killed(three(), noticed={"a": 4.0})
    record.length = 14.6

    def stopped(*_: object, **_options: object) -> Record:
        raise Interrupted(record)

    monkeypatch.setattr(commands, "run_processes", stopped)
    monkeypatch.setattr("simulations.cluster.compare.run_processes", stopped)

    assert main([command, "--out", str(tmp_path)]) == 130

    report = (tmp_path / "report.md").read_text()
    assert "**Not complete: still to come: the plan after second 15 of " in report
    assert "| 10.0 | kill | c |" in report


def test_simulated_join_failure_is_reported_without_a_traceback(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def apart(*_: object) -> Comparison:
        raise NotReachedError("not true after 120 s")

    monkeypatch.setattr(commands, "compare_with_virtual", apart)

    assert main(["compare", "--out", str(tmp_path)]) == 1
    assert "error: not true after 120 s" in capsys.readouterr().err


def test_the_live_table_has_one_clock_which_begins_with_the_plan() -> None:
    lines: list[str] = []
    on_progress = live_table(Plan(name="mine"), lines.append)

    for at, what in ((None, "joining"), (0.0, ""), (2.04, "kill all")):
        on_progress(Row(at, running=5, paused=0, right_views=3, fired=0, arrived=0, what=what))

    assert [line.split()[0] for line in lines[2:]] == ["before", "0.0", "2.0"]
    assert lines[2].endswith("joining")
