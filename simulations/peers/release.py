"""Another release of this project as a peer: an earlier commit, or another installation."""

import shutil
import subprocess
import sys
from pathlib import Path

from simulations.local.python import LAUNCHER
from simulations.peers.find import PeerMissingError

__all__ = ["LAST_RELEASE", "release_command"]

LAST_RELEASE = "e63e105e"
"""The commit of the previous release, the only one that must work beside this one."""
PACKAGES = ("agent", "gossip", "simulations")


def release_command(release: str, folder: Path, checkout: Path = Path()) -> tuple[str, ...]:
    """Return the command that starts an agent of `release`.

    A release with a slash is the path of an installed ``gossip``. Any other is a commit of
    `checkout`. It is unpacked into the empty `folder`, and runs on our interpreter and dependencies.

    Raises:
        PeerMissingError: the program, the commit or git was not found.
    """
    if "/" in release:
        if shutil.which(release) is None:
            raise PeerMissingError(f"no executable {release!r}")
        return (str(Path(release).absolute()), "agent")
    try:
        archive = subprocess.run(
            ["git", "archive", "--end-of-options", release, *PACKAGES],
            cwd=checkout,
            capture_output=True,
            check=False,
        )
    except FileNotFoundError:
        raise PeerMissingError(f"no git to unpack commit {release!r}") from None
    if archive.returncode:
        raise PeerMissingError(
            f"cannot unpack commit {release!r}, which needs the top of a checkout with its history:"
            f" {archive.stderr.decode(errors='replace').strip()}"
        )
    subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)
    # The launcher prefers the packages beside its own folder to the installed ones.
    (folder / "launcher").mkdir()
    return (sys.executable, "-P", shutil.copy(LAUNCHER, str(folder / "launcher")), "agent")
