"""Runs shell commands against the Docker engine that `engine.sh` started, and against no other."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from simulations.peers.release import LAST_RELEASE
from tests import ROOT
from tests.support.pages import blocks, page

CLIENT = Path("/run/gossip-docker")
"""The engine's socket and the client's configuration. It exists only in the engine's namespaces."""
BASE_IMAGE = "python:3.15-slim"
"""The name under which `engine.sh` imports the stand-in."""
BUILD = blocks("sh", page("guide/containers"))[0]


def shell(script: str, folder: Path = CLIENT, *, within: float = 300) -> str:
    """Run commands up to the first failure, and return their standard output."""
    if not (CLIENT / "socket").is_socket():
        pytest.fail("the tests' Docker engine is not running: use `make test-docker`")
    # Nothing is inherited, so neither a Docker context nor a GOSSIP_KEY of the caller applies.
    environment = {
        "PATH": os.environ["GOSSIP_DOCKER_PATH"],
        "DOCKER_HOST": f"unix://{CLIENT}/socket",
        "DOCKER_CONFIG": str(CLIENT),
        "HOME": str(CLIENT),
    }
    return run_script(script, folder, environment, within=within)


def run_script(script: str, folder: Path, environment: dict[str, str], *, within: float) -> str:
    """Like `shell`, with exactly these variables."""
    done = subprocess.run(
        ["sh", "-ec", script],
        cwd=folder,
        env=environment,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=within,
        check=False,
    )
    assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
    return done.stdout


def copy_checkout(folder: Path) -> Path:
    """Copy the files that git does not ignore, since the manual's commands write among them."""
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    for name in subprocess.check_output(listing, cwd=ROOT, text=True).split("\0"):
        if (ROOT / name).is_file():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, folder / name)
    return folder


def unpack_previous_release(folder: Path) -> Path:
    """Unpack it with today's base image and dependencies, because the engine has no others."""
    archive = subprocess.check_output(["git", "archive", LAST_RELEASE], cwd=ROOT)
    subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)
    shutil.copy(ROOT / "constraints.txt", folder)
    dockerfile = folder / "docs/examples/Dockerfile"
    dockerfile.write_text(re.sub(r"FROM python:\S+", f"FROM {BASE_IMAGE}", dockerfile.read_text()))
    return folder


def inspect(container: str, template: str) -> str:
    return shell(f"docker inspect --format '{template}' {container}").strip()


def address_of(container: str) -> str:
    return inspect(container, "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}")


def log_of(container: str) -> str:
    return shell(f"docker logs {container} 2>&1")


def remove_containers() -> None:
    """Remove all but the images. The logs are printed first, and pytest shows them on a failure."""
    for container in shell("docker ps --all --format '{{.Names}}'").split():
        print(f"--- {container}\n{log_of(container)}")
        shell(f"docker rm --force {container}")
    shell("docker volume ls --quiet | xargs --no-run-if-empty docker volume rm")
    shell("docker network prune --force")
