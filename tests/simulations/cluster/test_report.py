"""What leads a reader from a report to its evidence: links, times, marks and the scope of counts."""

import re

import pytest

from simulations.__main__ import main
from simulations.cluster.results.cases import cases_of
from simulations.cluster.results.evidence import logs_around
from simulations.cluster.results.history import History, Read, Values, Write
from simulations.cluster.results.report import record_document
from simulations.cluster.results.set_checks import FinalReads, check
from simulations.cluster.results.story import lanes
from simulations.commands import cluster
from simulations.plans.plan import Plan
from simulations.reports import plots
from simulations.reports.page import html
from simulations.reports.text import first_few
from tests.simulations.cluster.test_chaos import saved
from tests.simulations.cluster.test_verdicts import recorded

A = "node-000"
PLAN = {"nodes": 3, "seconds": 20}


def with_workload():
    """Value 1 is kept, value 2 is read and then gone, and one read fails."""
    last = Read(A, 9, 10, final=True, values=Values.of([1]))
    writes = [Write(A, 0, 1, "timeout", value=2), Write(A, 1, 2, value=1)]
    reads = [Read(A, 3, 4, values=Values.of([1, 2])), Read(A, 5, 6, "timeout"), last]
    record = recorded()
    record.workload = check(History(writes, reads), FinalReads([last], stable=True), 8)
    return record


def test_the_page_links_to_files_and_logs(tmp_path):
    record = recorded()
    record.files = ["lost.txt"]
    record.logs[A, "app"] = tmp_path / "a (#1].log"

    page = html(record_document(Plan.parse(PLAN), record, "again").lines, {})

    assert re.findall('href="(.*?)"', page) == ["./lost.txt", "./a%20%28%231%5D.log"]
    assert "1970-01-02T00:00:00.000Z" in page


@pytest.mark.parametrize(
    ("programs", "order"), [(0, ["Figures", "Files"]), (1, ["Files", "Our agents"])]
)
def test_logs_come_last_unless_the_report_is_about_programs(tmp_path, programs, order):
    record = recorded()
    del record.runs[programs:]
    record.logs[A, "app"] = tmp_path / "app.log"

    lines = record_document(Plan.parse(PLAN), record, "again").lines

    assert [line[3:] for line in lines if line.startswith("## ")][-2:] == order


def test_a_single_other_name_is_not_counted():
    assert (first_few("abc", 2), first_few("abcd", 2)) == ("a, b, c", "a, b and 2 more")


@pytest.mark.parametrize("target", ["https://example.com", "//example.com", "javascript:x", "/x"])
def test_other_links_stay_text(target):
    assert "href" not in html([f"[`a`]({target})"], {})


def test_excerpts_have_the_seconds_of_the_plan(tmp_path):
    record = recorded()
    record.logs[A, "app"] = log = tmp_path / "app.log"
    log.write_text("1970-01-01T23:59:59.000Z early\n1970-01-02T00:00:09.250Z late\n  more\n")

    [excerpt] = logs_around(record, A, 10)

    assert excerpt.title == "app.log around 10.0 s, 00:00:10.000Z"
    assert excerpt.lines == [" -1.000 s  early", "  9.250 s  late", "  more"]


def test_the_picture_marks_failed_reads():
    ticks = {lane.name: lane.ticks for lane in lanes(with_workload(), "").lanes}

    assert ticks[f"failed reads on {A}"] == {"failed read": [5]}


def test_counts_say_which_seeds_they_cover(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(plots, "available", lambda: False)
    monkeypatch.setattr(cluster, "run_processes", lambda *_, **_options: with_workload())

    main(["cluster", saved(tmp_path, **PLAN), "--seed=4", "--seeds=3", f"--out={tmp_path}"])

    for text in (capsys.readouterr().out, (tmp_path / "report.md").read_text()):
        assert "one run, with seed 6. In all 3 seeds: acknowledged writes 3," in text


@pytest.mark.parametrize(
    ("output", "named"), [("bind: Address already in use", True), ("no", False)]
)
def test_a_clash_of_ports_names_those_of_the_agent(output, named):
    record = recorded(1)
    record.runs[0].status = 1
    record.runs[0].output = output

    [case] = cases_of(Plan.parse(PLAN), record)

    assert ("7946" in case.message and "8500" in case.message) is named


def test_the_picture_marks_a_vanished_value_at_its_write():
    assert lanes(with_workload(), "").lanes[0].ticks == {"vanished": [0], "kept": [2]}
