"""Builds the cluster's images, and saves them in a folder. `run.sh` runs this beside a Docker engine.

The saved files stand in for a registry, so the manifests apply with the names that they have.
"""

import re
import sys
import tempfile
from pathlib import Path

from agent.version import VERSION
from simulations.peers.release import LAST_RELEASE
from tests.docs.docker.engine import (
    BASE_IMAGE,
    BUILD,
    copy_checkout,
    shell,
    unpack_previous_release,
)

IMAGE = f"registry.example.com/gossip-agent:{VERSION}"
PAUSE_IMAGE = "registry.example.com/pause:1"
"""It holds the namespaces of each pod. `config/containerd.toml` names it."""
PAUSE_DOCKERFILE = f"""
FROM {BASE_IMAGE}
USER 65535:65535
ENTRYPOINT ["sh", "-c", "trap exit TERM; sleep infinity & wait"]
"""


def save(images: str, file: Path) -> None:
    """Docker renames a complete file into place, so an interrupted run leaves no half of one."""
    shell(f"docker save --output={file.name} {images}", file.parent)


def build_current(folder: Path, file: Path) -> None:
    shell(f"{BUILD}docker tag gossip-agent {IMAGE}", copy_checkout(folder))
    shell(f"docker build --tag={PAUSE_IMAGE} - <<'END'{PAUSE_DOCKERFILE}END")
    save(f"{IMAGE} {PAUSE_IMAGE}", file)


def build_old(folder: Path, file: Path) -> None:
    unpack_previous_release(folder)
    manifest = (folder / "docs/examples/kubernetes.yaml").read_text()
    (image,) = re.findall(r"image: (\S+)", manifest)
    shell(f"{BUILD}docker tag gossip-agent {image}", folder)
    save(image, file)


def main(images: Path) -> None:
    images.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as folder:
        build_current(Path(folder), images / "current.tar")
    old = images / f"{LAST_RELEASE}.tar"
    if not old.exists():
        with tempfile.TemporaryDirectory() as folder:
            build_old(Path(folder), old)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
