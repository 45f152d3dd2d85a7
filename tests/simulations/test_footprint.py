"""The simulator deletes only what it made."""

import asyncio
import os
import signal
import sys

import pytest

from simulations.__main__ import main
from simulations.commands.cluster import junit_option
from simulations.commands.run_files import discard_first, discard_run
from simulations.local.ports import Ports
from simulations.local.process import Process
from simulations.local.wait import eventually
from simulations.reports.document import Document
from tests.support.released_folders import unpack

pytestmark = pytest.mark.slow


def make(folder, paths):
    """Create files, and a folder for each path that ends in a slash."""
    for name in paths.split():
        path = folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        if name.endswith("/"):
            path.mkdir()
        else:
            path.write_text("mine")


def content(folder):
    return {path: path.is_file() and path.read_bytes() for path in folder.rglob("*")}


@pytest.fixture
def demo(tmp_path, monkeypatch):
    """Runs the demo's command without agents, and returns the exit status."""

    async def run(*_):
        pass

    monkeypatch.setattr("simulations.commands.agents.run", run)
    return lambda *flags: main(["agents", "--keep", str(tmp_path), *flags])


@pytest.mark.parametrize(
    "paths",
    [
        "node-v20/bin/node",
        "node18",
        "node18/",
        "node18/data",
        "node18/log",
        "node18/log node18/data",
        "node18/log node18/data/mine.db",
        "node18/data/node-id",
        "node18/etcd1/log",
        "node1-copy2/.gossip-demo",
        "etcd-dc1/mine",
    ],
)
def test_the_demo_keeps_what_only_has_a_similar_name(paths, demo, tmp_path):
    make(tmp_path, paths)
    before = content(tmp_path)

    assert demo() == demo() == 0

    assert before.items() <= content(tmp_path).items()


@pytest.mark.parametrize(
    ("path", "flag"),
    [
        ("node4", "-n4"),
        ("node4/data/mine.db", "-n4"),
        ("dc2-node1/mine", "--datacenters=2"),
        ("etcd-dc1/mine", "--servers=2"),
    ],
)
def test_a_foreign_folder_stops_the_demo_before_any_change(path, flag, demo, tmp_path, capsys):
    make(unpack("demo", tmp_path), path)
    before = content(tmp_path)

    assert demo(flag) == 1

    assert content(tmp_path) == before
    error = capsys.readouterr().err
    assert str(tmp_path / path.partition("/")[0]) in error
    assert "--keep DIR" in error


def test_the_demo_follows_no_link(demo, tmp_path):
    (tmp_path / "node1").symlink_to(unpack("demo", tmp_path / "saved") / "node1")
    before = content(tmp_path)

    assert demo() == 1

    assert content(tmp_path) == before


@pytest.mark.parametrize(
    "paths",
    [
        "node1/",
        "node1/data/",
        "node1/log node1/data/",
        "node1/log node1/data/agent.lock",
        "etcd-dc1/etcd1/",
        "etcd-dc1/etcd1/log",
    ],
)
def test_a_failed_start_of_0_9_3_is_not_in_the_way(paths, demo, tmp_path):
    make(tmp_path, paths)

    assert demo("--servers=2") == 0

    assert not list(tmp_path.rglob("log"))


def test_an_agent_of_0_9_3_that_was_given_its_node_id_is_not_in_the_way(demo, tmp_path):
    (unpack("demo", tmp_path) / "node1/data/node-id").unlink()

    assert demo() == 0


def demo_process(folder, *flags, **options):
    with Ports() as ports:
        port = ports.take()
    command = [sys.executable, "-m", "simulations", "agents", "-n1", f"--http-port={port}", *flags]
    return Process("demo", command, log=folder / "output", **options)


async def until_following(process):
    printed = process.log.read_text
    await eventually(lambda: "Following" in printed(), within=60, what=printed)


async def test_a_second_demo_keeps_the_data_of_the_running_one(demo, tmp_path, capsys):
    async with demo_process(tmp_path, f"--keep={tmp_path}") as first:
        await until_following(first)

        assert await asyncio.to_thread(demo) == 0

        assert (tmp_path / "node1/data/node-id").exists()
    assert f"this one uses {tmp_path / 'gossip-next'}" in capsys.readouterr().err


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
async def test_the_temporary_folder_goes_with_the_demo(number, tmp_path):
    previous = signal.signal(signal.SIGHUP, signal.SIG_DFL)  # the tests may run under nohup
    try:
        async with demo_process(tmp_path, environment={"TMPDIR": str(tmp_path)}) as process:
            await until_following(process)
            (folder,) = tmp_path.glob("gossip-cluster-*")

            os.kill(process.pid, number)

            await eventually(lambda: not folder.exists(), within=30, what="the folder is gone")
    finally:
        signal.signal(signal.SIGHUP, previous)


@pytest.mark.parametrize("replace", [discard_run, Document(["# New"], [], {}).save])
def test_files_that_a_foreign_report_mentions_stay(replace, tmp_path):
    make(tmp_path, "arch.png app.log")
    (tmp_path / "report.md").write_text("![Architecture](arch.png)\n")
    (tmp_path / "report.html").write_text('<img src="data:image/png;base64,bWluZQ==">')
    (tmp_path / "report.json").write_text('{"findings": [{"file": "app.log"}]}')

    replace(tmp_path)

    assert (tmp_path / "arch.png").read_text() == (tmp_path / "app.log").read_text() == "mine"


def test_a_documented_name_in_a_foreign_report_is_no_proof(tmp_path):
    make(tmp_path, "views.png first-failure/report.md first-failure/report.json")
    before = content(tmp_path)
    (tmp_path / "report.md").write_text("![Page views](views.png)\n")

    discard_run(tmp_path)
    discard_first(tmp_path)

    assert content(tmp_path) == before


def test_the_report_of_a_first_failure_goes_even_if_a_script_has_taken_the_json(tmp_path):
    first = tmp_path / "first-failure"
    first.mkdir()
    (unpack("cluster", first) / "report.json").unlink()

    discard_first(tmp_path)

    assert [*first.glob("report.*"), *first.glob("*.png")] == []


def test_a_picture_that_the_user_added_to_our_report_stays(tmp_path):
    make(unpack("cluster", tmp_path), "mine.png")
    with (tmp_path / "report.md").open("a") as report:
        report.write("![Mine](mine.png)\n")

    discard_run(tmp_path)

    assert [path.name for path in tmp_path.iterdir()] == ["mine.png"]


def test_documented_plots_go_even_if_a_script_has_taken_the_html(tmp_path):
    (unpack("cluster", tmp_path) / "report.html").unlink()

    discard_run(tmp_path)

    assert not list(tmp_path.glob("*.png"))


@pytest.mark.parametrize(("name", "text"), [("a.toml", "nodes = 2"), ("a.json", '{"nodes": 2}')])
def test_junit_refuses_to_overwrite_a_plan(name, text, tmp_path, capsys):
    (tmp_path / name).write_text(text)

    with pytest.raises(SystemExit, match="2"):
        junit_option().parse_args(["--junit", str(tmp_path / name)])

    assert f"{name} would be overwritten" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("name", "text"), [("a.json", None), ("a.json", ""), ("a.json", "<?xml"), ("a.xml", "old")]
)
def test_junit_takes_any_other_file(name, text, tmp_path):
    path = tmp_path / name
    if text is not None:
        path.write_text(text)

    assert junit_option().parse_args(["--junit", str(path)]).junit == path
