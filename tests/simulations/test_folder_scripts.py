"""Plain scripts that handle the simulator's folders, and have worked with 0.9.3."""

import subprocess

import pytest

from simulations.__main__ import main
from simulations.local.ports import Ports
from tests.support.released_folders import unpack

pytestmark = pytest.mark.slow

REPORT = {"report.html", "report.json", "report.md", "views.png"}


def shell(script, folder):
    subprocess.run(["sh", "-ec", script], cwd=folder, check=True)


def names(folder):
    return {path.name for path in folder.iterdir()}


@pytest.mark.parametrize("is_upgrade", [False, True])
def test_a_job_appends_to_the_report_copies_it_and_moves_it(is_upgrade, tmp_path):
    out, plan = tmp_path / "out", tmp_path / "plan.toml"
    plan.write_text("nodes = 2\nseconds = 1\n")
    if is_upgrade:
        unpack("run", out)

    for _ in range(2):
        assert main(["run", str(plan), "--out", str(out)]) == 0
        shell("echo 'Built by CI' >>out/report.md; mkdir -p site; cp out/* site", tmp_path)
        assert names(out) == REPORT
    shell("mv out/* site; rmdir out", tmp_path)

    assert (tmp_path / "site/report.md").read_text().count("Built by CI") == 1


@pytest.mark.parametrize("is_upgrade", [False, True])
def test_a_job_takes_the_log_out_of_each_folder_of_the_demo(is_upgrade, tmp_path):
    demo = tmp_path / "demo"
    if is_upgrade:
        unpack("demo", demo)
    ids = set()

    for _ in range(2):
        with Ports() as ports:
            port = ports.take()
        assert main(["agents", "-n1", "--exit", f"--http-port={port}", f"--keep={demo}"]) == 0
        shell('for node in *; do mv "$node/log" "../$node.log"; done', demo)
        assert names(demo) == {"node1"}
        ids.add((demo / "node1/data/node-id").read_text())

    assert len(ids) == 2
