"""``python -m simulations simulate``: virtual time and processes in one report."""

import json
import re
from base64 import b64encode
from pathlib import Path

import pytest

from simulations.__main__ import main
from simulations.commands import cluster, scenario, simulate
from simulations.reports.document import Document, join
from simulations.reports.scenario import Curve, Lines, Size, attempt
from tests.support.installed import gossip

pytestmark = pytest.mark.slow

PLAN = """
name = "one is killed"
nodes = 3
seconds = 8
[settings]
probe_interval = 0.2
probe_timeout = 0.1
suspicion_mult = 2
[[steps]]
at = 1
do = "fire"
nodes = "first:1"
[[steps]]
at = 2
do = "kill"
nodes = "last:1"
"""


def test_one_report_has_both_kinds_of_experiment(tmp_path: Path) -> None:
    (tmp_path / "p.toml").write_text(PLAN)
    out = tmp_path / "reports/simulate"

    printed = gossip("simulate simulate --tiny --jobs 1 --nodes 3 --plan p.toml", tmp_path)

    report = (out / "report.md").read_text()
    headings = [line for line in report.splitlines() if line.startswith("#")]
    assert headings[:2] == ["# What a pool does", "## Simulated experiments"]
    assert "## one is killed: 3 agents as processes" in headings
    images = {line.split("](")[1][:-1] for line in report.splitlines() if line.startswith("![")}
    assert len(images) >= 5
    assert all((out / image).read_bytes().startswith(b"\x89PNG") for image in images)
    data = json.loads((out / "report.json").read_text())
    assert set(data) == {"virtual", "processes"}
    assert printed.splitlines()[-1] == "Report: reports/simulate/report.md"


@pytest.mark.parametrize("place", ["file", "folder that takes no file"])
@pytest.mark.parametrize("command", ["simulate", "cluster", "compare", "scenario spread"])
def test_unwritable_report_folder_is_rejected_before_the_run(
    command: str,
    place: str,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    (tmp_path / "file").write_text("")
    for work in ("run_processes", "compare_with_virtual"):
        monkeypatch.setattr(cluster, work, lambda *_: pytest.fail("it must not start"))
    monkeypatch.setattr(scenario, "run_scenarios", lambda *_: pytest.fail("it must not start"))
    out = tmp_path / "file"
    if place != "file":
        out = Path("/proc")  # unwritable even for root
        if not out.is_dir():
            pytest.skip("there is no such folder on this system")

    status = main([*command.split(), "--out", str(out)])

    assert status == 2
    assert "no report can be written to" in capsys.readouterr().err


def test_a_plan_that_processes_cannot_do_is_refused_before_minutes_of_virtual_time(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    plan = tmp_path / "plan.json"
    plan.write_text('{"steps": [{"at": 1, "do": "slow", "nodes": "all", "delay": 1}]}')
    monkeypatch.setattr(
        simulate, "run_scenarios", lambda *_: pytest.fail("virtual time has to wait")
    )

    status = main(["simulate", "--plan", str(plan), "--out", str(tmp_path / "out")])

    assert status == 2
    assert "steps[0]: slow is for the simulator only" in capsys.readouterr().err


def test_joined_documents_keep_their_order_and_their_plots() -> None:
    plot = Lines("a", "A", "x", "y", [Curve("c", [(0, 1.0)])])
    one = Document(["# One", "text", "## Below"], [("a.png", plot)], {"a": 1})
    two = Document(["# Two"], [], {"b": 2})

    whole = join("Both", "Opening.", {"one": one, "two": two})

    assert whole.lines == [
        "# Both",
        "",
        "Opening.",
        "",
        "## One",
        "text",
        "### Below",
        "",
        "## Two",
    ]
    assert whole.plots == [("a.png", plot)]
    assert whole.data == {"one": {"a": 1}, "two": {"b": 2}}


def test_saving_replaces_old_plots_and_keeps_unrelated_files(
    tmp_path: Path,
) -> None:
    plot = Lines("a", "A", "x", "y", [Curve("c", [(0, 1.0)])])
    Document(["# One", "![A](a.png)", "![B](b.png)"], [("a.png", plot), ("b.png", plot)], {}).save(
        tmp_path
    )
    (tmp_path / "mine.png").write_bytes(b"")

    Document(["# Two", "![A](a.png)"], [("a.png", plot)], {}).save(tmp_path)

    found = sorted(path.name for path in tmp_path.iterdir())
    assert found == ["a.png", "mine.png", "report.html", "report.json", "report.md"]


def test_html_report_is_self_contained(tmp_path: Path) -> None:
    plot = Lines("a", "A", "x", "y", [Curve("c", [(0, 1.0)])])
    lines = [
        "# One <two>", "", "**Bold** and `*code*`,", "next.", "", "![A](a.png)", "",
        "| what | ms |", "| --- | --- |", "| it | 1.5 |", "", "* item", "",
        "<script>x</script> [a](b) ![Missing](http://127.0.0.1/b.png)",
    ]  # fmt: skip

    Document(lines, [("a.png", plot)], {}).save(tmp_path)

    page = (tmp_path / "report.html").read_text().replace(">\n", ">").replace("\n", " ")
    picture = b64encode((tmp_path / "a.png").read_bytes()).decode()
    assert f'<img src="data:image/png;base64,{picture}" alt="A">' in page
    assert re.findall(r"(?:src|href|url)\W+(?!data:)\w+", page) == []
    for part in (
        "<title>One &lt;two&gt;</title>",
        "<h1>One &lt;two&gt;</h1>",
        "<p><strong>Bold</strong> and <code>*code*</code>, next.</p>",
        '<tr><th>what</th><th class="number">ms</th></tr>',
        '<tr><td>it</td><td class="number">1.5</td></tr>',
        "<ul><li>item</li></ul>",
        "<p>&lt;script&gt;x&lt;/script&gt; [a](b) </p>",
    ):
        assert part in page


def test_interrupted_run_reports_the_finished_parts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    processes = Document(["# Processes", "fine"], [], {"fine": True})
    monkeypatch.setattr(simulate, "run_on_processes", lambda *_: (True, processes, []))
    seen = []

    def stopped(scenarios, *_args, **_options):
        seen.append((tmp_path / "report.md").read_text())
        for case in scenarios[0].sizes[Size.TINY].cases:
            yield scenarios[0], attempt((scenarios[0], case, 1))
        raise KeyboardInterrupt

    monkeypatch.setattr(scenario, "perform", stopped)

    assert main(["simulate", "--tiny", "--jobs", "1", "--out", str(tmp_path)]) == 130

    assert "**Not complete: still to come: spread, lifeguard.**" in seen[0]
    assert "## Processes" in seen[0]
    left = (tmp_path / "report.md").read_text()
    assert "**Not complete: still to come: lifeguard.**" in left
    assert "### One event reaches everybody" in left
    assert json.loads((tmp_path / "report.json").read_text())["still to come"] == ["lifeguard"]
