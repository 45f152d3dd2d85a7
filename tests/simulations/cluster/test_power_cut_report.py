"""The report names what a power cut dropped. Here the tests change the files in place of a cut."""

import os

from simulations.cluster.disks import _compare
from simulations.cluster.results.cases import pool_case
from simulations.cluster.results.live import record_lines
from simulations.cluster.results.power_cuts import MOST_CHANGES, PowerCut, dropped_text
from simulations.cluster.results.program_warnings import program_warnings
from simulations.cluster.results.record_json import record_json
from simulations.cluster.results.report import record_document
from simulations.local import folder_sizes
from simulations.local.folder_sizes import FileChange, FolderSizes
from simulations.plans.plan import Plan
from simulations.reports.page import html
from tests.simulations.cluster.test_figures import A, made_up

PLAN = Plan.parse(
    {
        "nodes": 1,
        "seconds": 2,
        "programs": [{"name": "app", "command": ["true"]}],
        "steps": [{"at": 1, "do": "kill", "nodes": A, "power": True}],
    }
)


def listed(folder, monkeypatch):
    monkeypatch.setattr(folder_sizes, "LIST_WITHIN", 600)  # the machine may be busy
    return FolderSizes(folder)


def after_cut(before):
    record = made_up(A)
    record.did(1, 1, "kill", [A], 0)
    record.power_cuts.append(PowerCut(1, 0, A, [_compare("app", before)]))
    return record


def test_each_kind_of_change_is_named_and_links_are_not_followed(tmp_path, monkeypatch):
    (tmp_path / "d").mkdir()
    (tmp_path / "empty").mkdir()
    (tmp_path / "loop").symlink_to(".")
    for name in ("conf", "same", "d/log"):
        (tmp_path / name).write_text("12345")
    before = listed(tmp_path, monkeypatch)

    (tmp_path / "empty").rmdir()
    (tmp_path / "conf").write_text("")
    (tmp_path / "d/log").write_text("12")
    (tmp_path / "old").touch()

    text = "conf emptied, empty/ gone, old is back, d/log 3 bytes shorter"
    assert text in "\n".join(record_document(PLAN, after_cut(before), "again").lines)


def test_a_large_folder_is_compared_in_part_and_says_so(tmp_path, monkeypatch):
    monkeypatch.setattr(folder_sizes, "MOST_ENTRIES", 30)
    files = [tmp_path / str(number) for number in range(40)]
    for file in files:
        file.touch()
    before = listed(tmp_path, monkeypatch)
    assert before.changes() == []

    for file in files:
        file.unlink()

    record = after_cut(before)
    assert dropped_text(record.power_cuts, 0).endswith(
        "gone and 27 more (only 30 files were compared)"
    )
    assert len(record_json(record)["power_cuts"][0]["folders"][0]["changes"]) == MOST_CHANGES


def test_a_listing_that_ran_out_of_time_is_no_empty_folder(tmp_path, monkeypatch):
    (tmp_path / "a").touch()
    monkeypatch.setattr(folder_sizes, "LIST_WITHIN", -1)

    record = after_cut(FolderSizes(tmp_path))

    assert list(program_warnings(PLAN, record)) == []
    assert "only 0 files were compared" in dropped_text(record.power_cuts, 0)


def test_a_folder_without_files_is_a_warning_only(tmp_path, monkeypatch):
    (tmp_path / "data").mkdir()
    record = after_cut(listed(tmp_path, monkeypatch))

    [warning] = program_warnings(PLAN, record)

    assert warning.startswith("Program app had no file in its GOSSIP_FOLDER")
    assert not pool_case(Plan(), record).failed


def test_file_names_stay_text(tmp_path, monkeypatch):
    file = tmp_path / os.fsdecode(b"<b>*a*|\n\x1b[2J\xff")
    file.touch()
    before = listed(tmp_path, monkeypatch)
    file.unlink()
    assert before.changes() == [FileChange(file.name, 0, None)]

    record = after_cut(before)

    shown = r"*a*|\n\x1b[2J\udcff gone"
    assert f"<b>{shown}" in "\n".join(record_lines(record, PLAN))
    assert f"&lt;b&gt;{shown}</td>" in html(record_document(PLAN, record, "again").lines, {})
