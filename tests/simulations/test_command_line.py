"""Help texts, examples and error handling of ``python -m simulations``."""

import re
import shlex
import subprocess
import sys
lazy from pathlib import Path

import pytest

from simulations.__main__ import command_line, main
from simulations.commands.terminal import Progress
from simulations.reports.document import Document
from tests import ROOT
from tests.support import internals
from tests.support.pages import page

pytestmark = pytest.mark.slow

PAGE = "".join(
    map(page, ("guide/simulations", "reference/plans", "reference/programs", "reference/sweeps"))
)
COMMANDS = internals.subcommands(command_line())


def shown(text: str) -> list[list[str]]:
    """Extract the example commands from a text, without their descriptions."""
    lines = re.findall(
        r"(?m)^ *(?:python -m simulations|gossip simulate) (.*?)(?:   .*| [#>].*)?$", text
    )
    return [shlex.split(line) for line in lines]


@pytest.mark.parametrize("name", COMMANDS)
def test_the_help_of_every_command_says_what_it_does_and_shows_examples_of_it(name: str) -> None:
    parser = COMMANDS[name]

    assert parser.description
    assert "`" not in parser.format_help()
    examples = shown(parser.epilog or "")
    assert name in {example[0] for example in examples}
    for example in examples:
        command_line().parse_args(example)


@pytest.mark.parametrize(
    "name", sorted(COMMANDS.keys() - {"agents", "examples", "plan", "scenarios"})
)
def test_the_help_of_a_command_that_runs_for_a_while_says_how_long(name: str) -> None:
    assert re.search(r"(seconds|minutes?)\b", COMMANDS[name].epilog or "")


@pytest.mark.parametrize("text", [command_line().format_help(), PAGE], ids=["help", "page"])
def test_examples_in_help_and_docs_parse(text: str) -> None:
    examples = shown(text)

    assert len(examples) > 8
    for example in examples:
        command_line().parse_args(example)


def test_a_flag_takes_one_dash_too() -> None:
    options = command_line(["agents"]).parse_args(["agents", "-http-port=9500"])

    assert options.http_port == 9500


def test_help_describes_the_plan_format(
    capsys: pytest.CaptureFixture[str],
) -> None:
    for name in ("run", "cluster"):
        with pytest.raises(SystemExit):
            main([name, "--help"])
        assert "  force_leave  nodes to [prune]\n" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (["-n", "0"], "'0' is not a whole number between 1 and 100"),
        (["--http-port", "70000"], "'70000' is not a whole number between 1 and 65,535"),
    ],
)
def test_agents_rejects_out_of_range_options(
    arguments: list[str], said: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit) as ended:
        main(["agents", *arguments])

    assert ended.value.code == 2
    assert said in capsys.readouterr().err


def test_run_without_a_plan_names_the_included_plans(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as stopped:
        main(["run"])

    assert stopped.value.code == 2
    assert "partition-and-heal" in capsys.readouterr().err.splitlines()[-1]


def test_progress_moves_while_no_run_ends(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    times = iter((100.0, 111.0, 122.0, 123.0, 133.0))
    monkeypatch.setattr("simulations.commands.terminal.time.monotonic", lambda: next(times))
    progress = Progress(30, "runs")

    progress.tick()
    progress.tick()
    progress.advance(3, 0)
    progress.tick()

    lines = capsys.readouterr().err.splitlines()
    assert [line.partition("] ")[2] for line in lines] == [
        "0/30 runs, 0 failed, 11 s",
        "0/30 runs, 0 failed, 22 s",
        "3/30 runs, 0 failed, 33 s, 297 s left",
    ]


def test_agents_rejects_more_than_100_agents(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert main(["agents", "-n", "60", "--datacenters", "2"]) == 2
    assert "-n 60 is not between 1 and 50, 100 agents in all" in capsys.readouterr().err


def test_broken_pipe_exits_quietly() -> None:
    process = subprocess.Popen(
        [sys.executable, "-m", "simulations", "plan", "17", "--minutes", "1000"],
        stdout=subprocess.PIPE, stderr=subprocess.PIPE,
    )  # fmt: skip
    with process:
        assert process.stdout is not None
        assert process.stderr is not None
        process.stdout.close()
        errors = process.stderr.read()

    assert (process.returncode, errors) == (0, b"")


def test_report_write_failure_is_reported_without_a_traceback(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def full(*_: object) -> Path:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(Document, "save", full)

    assert main(["scenario", "load", "--tiny", "--jobs", "1", "--out", str(tmp_path)]) == 1
    assert "error: [Errno 28] No space left on device" in capsys.readouterr().err


def test_the_demo_loads_neither_the_simulator_nor_aiohttp():
    command = [sys.executable, "-Ximporttime", "-m", "simulations", "agents", "--help"]

    loaded = subprocess.run(command, capture_output=True, text=True, check=True).stderr.split()

    assert "simulations.local.agent" in loaded
    assert not {"aiohttp", "simulations.world.world"}.intersection(loaded)


def test_examples_have_a_copy_of_each_included_plan(tmp_path):
    assert main(["examples", str(tmp_path / "mine")]) == 0

    copies = {path.name: path.read_text() for path in (tmp_path / "mine/plans").rglob("*.toml")}
    included = (ROOT / "simulations/plans").rglob("*.toml")
    assert copies == {path.name: path.read_text() for path in included}
    assert "loss.toml" in copies


def test_examples_never_overwrite_an_edited_copy(tmp_path, capsys):
    command = ["examples", str(tmp_path / "mine")]
    plan = tmp_path / "mine" / "redis" / "plan.toml"
    assert main(command) == 0
    plan.write_text("edited")

    assert main(command) == 1

    assert plan.read_text() == "edited"
    assert "name a new directory" in capsys.readouterr().err
