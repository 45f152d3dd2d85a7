"""Run tests with the lowest versions that pyproject.toml allows, in a separate environment.

    python3 .ci/lowest.py [PYTEST-ARGUMENTS]

Applications may use older versions than those in constraints.txt. The selected tests are those
closest to the libraries: sockets, event loops, HTTP, encryption and the plugin.
"""

from __future__ import annotations

import re
import subprocess
import sys
import tomllib
import venv
from pathlib import Path

ROOT = Path(__file__).parents[1]
ENVIRONMENT = ROOT / ".venv-lowest"
LEFT_OUT = {
    "aiosmtpd",
    "gunicorn",
    "jsonschema",
    "matplotlib",
    "mypy",
    "numpy",
    "py-consul",
    "pyyaml",
    "ruff",
    "setuptools",
    "uvicorn",
}
"""Packages that the selected tests do not need."""
TESTS = (
    "tests/gossip/driver/test_cluster.py",
    "tests/gossip/driver/test_datagrams.py",
    "tests/gossip/driver/test_keys.py",
    "tests/agent/dns/test_listener.py",
    "tests/agent/http/test_app.py",
    "tests/agent/http/test_guard.py",
    "tests/simulations/fixture/test_clocks.py",
    # These programs need anyio 4.6.0 or older to show that its lasting wrapper is recognized.
    "tests/simulations/fixture/test_loop_choice.py::test_the_advised_names_mend_the_right_tests_and_change_no_other",
    "tests/simulations/fixture/test_virtual.py",
    "tests/gossip/wire/test_codec.py",
)


def lowest_versions() -> list[str]:
    """A pinned requirement for each dependency, at its lower bound."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"]
    found = [
        re.fullmatch(r"([\w-]+)>=([\w.]+)(?:,<[\w.]+)?", requirement)
        for requirement in [*project["dependencies"], *extras["speed"], *extras["test"]]
        if not requirement.startswith("gossip-agent[")
    ]
    return [f"{match[1]}=={match[2]}" for match in found if match and match[1] not in LEFT_OUT]


def main() -> int:
    """Create the environment, run the tests and return pytest's exit status."""
    python = ENVIRONMENT / "bin" / "python"
    venv.create(ENVIRONMENT, clear=True, symlinks=True)  # without a pip of its own
    pip = [sys.executable, "-m", "pip", "--python", str(python), "--disable-pip-version-check"]
    subprocess.run([*pip, "install", "--quiet", *lowest_versions(), "-e", ROOT], check=True)
    # With `python -m pytest`, each worker would rewrite the assertions in our packages too.
    tests = [python.with_name("pytest"), "-q", "-n", "1", "-p", "no:cacheprovider"]
    return subprocess.run([*tests, *(sys.argv[1:] or TESTS)], cwd=ROOT, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
