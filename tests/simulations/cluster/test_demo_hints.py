"""The hints of ``make run`` name a ``gossip`` that the shell of a second terminal finds."""

import os
import shlex
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

from simulations.cluster.demo_deployment import deployment_hint

DEFAULT_URL = "http://127.0.0.1:8500"


def executable(folder):
    folder.mkdir(parents=True)
    script = folder / "gossip"
    script.touch(mode=0o755)
    return script


def hinted_command():
    words = shlex.split(deployment_hint(DEFAULT_URL, Path(".run")))
    return words[: words.index("event")]


@pytest.fixture
def script(tmp_path, monkeypatch):
    """The command in a virtual environment that is not activated."""
    script = executable(tmp_path / "my env" / "bin")
    monkeypatch.setattr(sysconfig, "get_path", lambda _name: str(script.parent))
    monkeypatch.setattr(sys, "prefix", str(script.parents[1]))
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    return script


def test_the_rollout_names_its_agent_even_at_the_default_address():
    assert f"-http-addr={DEFAULT_URL}" in deployment_hint(DEFAULT_URL, Path(".run"))


def test_a_command_that_is_not_on_the_path_is_named_by_its_path(script):
    assert hinted_command() == [str(script)]


def test_an_environment_is_not_activated_in_the_second_terminal(script, monkeypatch):
    monkeypatch.setenv("PATH", str(script.parent))

    assert hinted_command() == [str(script)]


def test_another_installation_on_the_path_is_not_suggested(script, tmp_path):
    executable(tmp_path / "bin")

    assert hinted_command() == [str(script)]


def test_a_link_on_the_path_keeps_the_plain_name(script, tmp_path):
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin" / "gossip").symlink_to(script)

    assert hinted_command() == ["gossip"]


def test_an_installation_outside_any_environment_keeps_the_plain_name(script, monkeypatch):
    monkeypatch.setattr(sys, "base_prefix", sys.prefix)
    monkeypatch.setenv("PATH", str(script.parent))

    assert hinted_command() == ["gossip"]


def test_without_an_installed_command_the_hint_runs_in_any_folder(script, tmp_path):
    script.unlink()

    command = [*hinted_command(), "version"]
    environment = os.environ | {"PYTHONPATH": ""}
    ended = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, check=False)

    assert ended.returncode == 0, ended.stderr
