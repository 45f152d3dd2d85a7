"""The installed command beside a user's own modules, and the library on an unsupported system."""

import subprocess
import sys

import pytest

from simulations.local.ports import Ports
from tests.support.installed import add_own_modules, gossip

pytestmark = pytest.mark.slow


@pytest.fixture
def project(tmp_path):
    add_own_modules(tmp_path)
    return tmp_path


def python(program):
    command = [sys.executable, "-c", program]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)


def test_the_agents_of_a_simulation_are_ours(project):
    with Ports() as ports:
        port = ports.take()  # released again, because the command leases it itself

    gossip(f"simulate agents -n 2 --exit --http-port {port}", project)


def test_the_workers_of_a_simulation_are_ours(project):
    gossip("simulate scenario load --tiny --jobs 2", project)


def test_help_names_the_command_that_was_typed(project):
    shown = gossip("simulate campaign --help", project)

    assert shown.startswith("usage: gossip simulate campaign")
    assert "python -m" not in shown


def test_help_and_completion_do_not_load_the_simulator():
    done = python(
        "import sys, gossip_agent_main as m; sys.argv[1:] = ['completion', 'bash']; m.main()\n"
        "assert {'agent.commands.simulate', 'simulations'} & {*sys.modules}"
        " == {'agent.commands.simulate'}"
    )

    assert (done.returncode, done.stderr) == (0, "")


def test_without_fcntl_the_error_names_the_supported_system():
    done = python("import sys; sys.modules['fcntl'] = None; from gossip import Cluster")

    assert "gossip needs fcntl. Linux is supported" in done.stderr
