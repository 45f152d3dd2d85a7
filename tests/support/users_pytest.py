"""Runs pytest with our plugin in a user's project."""

import os
import subprocess
import sys

from tests import ROOT

SCOPE = ["-o", "asyncio_default_fixture_loop_scope=function"]
PLUGINS = {
    "auto": [*SCOPE, "--asyncio-mode=auto"],
    "strict": [*SCOPE, "--asyncio-mode=strict"],
    "anyio": ["-p", "no:asyncio"],
    "none": ["-p", "no:asyncio", "-p", "no:anyio"],
}


def run(folder, *arguments, **variables):
    command = [sys.executable, "-m", "pytest", "-p", "no:gossip", "-p", "simulations.pytest_plugin"]
    return subprocess.run(
        [*command, "-Werror", "--tb=short", *arguments],
        cwd=folder, env=os.environ | {"PYTHONPATH": str(ROOT)} | variables,
        capture_output=True, text=True, timeout=100, check=False,
    ).stdout  # fmt: skip
