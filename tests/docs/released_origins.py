"""Runs among the tests that test_released_examples.py starts, and checks what they see."""

import os
import subprocess
import sys
from pathlib import Path

import gossip
from tests.support.pages import ROOT

ORIGINS = """
import agent, gossip, pytest_gossip_agent, simulations
for module in (agent, gossip, simulations):
    print(module.__path__[0] + "/..")
print(pytest_gossip_agent.ROOT)
"""


def test_the_manual_is_the_unpacked_one_and_the_code_is_this_build(tmp_path):
    build = Path(os.environ["THIS_BUILD"]).resolve()

    of_a_child = subprocess.check_output([sys.executable, "-c", ORIGINS], cwd=tmp_path, text=True)

    assert ROOT.resolve() == Path.cwd() != build
    assert Path(gossip.__file__).resolve().parents[1] == build
    assert {Path(line).resolve() for line in of_a_child.splitlines()} == {build}
