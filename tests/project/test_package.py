"""The package's metadata and its systemd unit."""

import re
import shlex
import shutil
import subprocess
import sys
import tomllib
lazy from pathlib import Path

import pytest

import gossip
from agent.version import VERSION
from tests import ROOT


def numbers(version: str) -> list[int]:
    return [int(part) for part in re.findall(r"\d+", version)]


def test_the_library_the_agent_and_the_package_have_one_version() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]

    assert gossip.__version__ == VERSION == project["version"]


def test_pinned_versions_satisfy_the_requirements() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"].values()
    pinned = {}  # a package may have one version for each platform
    constraints = (ROOT / "constraints.txt").read_text()
    for name, version in re.findall(r"^([\w.-]+)==([^;\n]+)", constraints, re.MULTILINE):
        pinned.setdefault(name, []).append(version)

    for requirement in [*project["dependencies"], *(one for extra in extras for one in extra)]:
        if not requirement.startswith("gossip-agent["):
            name, versions = requirement.split(">=")
            lowest, _, excluded = versions.partition(",<")
            for version in pinned[name]:
                assert numbers(version) >= numbers(lowest), requirement
                assert not excluded or numbers(version) < numbers(excluded), requirement


SERVICE = (ROOT / "docs" / "examples" / "gossip-agent.service").read_text()
PROGRAM, *_ = shlex.split(re.findall("^ExecStart=(.*)$", SERVICE, re.MULTILINE)[0])


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="needs systemd-analyze")
def test_systemd_accepts_the_service(tmp_path: Path) -> None:
    unit = tmp_path / "gossip-agent.service"
    unit.write_text(SERVICE.replace(PROGRAM, shlex.quote(sys.executable)))

    done = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", unit],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )

    # It also complains about other units of the machine.
    assert [line for line in done.stderr.splitlines() if "gossip" in line] == []
    assert done.returncode == 0, done.stderr


def test_the_readme_names_the_python_of_the_classifiers():
    project = (ROOT / "pyproject.toml").read_text()
    oldest, *_ = re.findall(r'Python :: (3\.\d+)"', project)

    assert f'requires-python = ">={oldest}"' in project
    assert f"Python {oldest} or later" in (ROOT / "README.md").read_text()
