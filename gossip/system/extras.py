"""Tells the user how to add one of our extras to the environment that runs this process.

The advice names the extra's own packages, never ``gossip-agent[extra]``. This project is not on
PyPI, so an installer could fetch a stranger's package of that name.
"""

import os
import shlex
import sys
from pathlib import Path

__all__ = ["EXTRAS", "install_hint"]

EXTRAS = {
    "dask": ("distributed>=2027.1",),
    "grpc": ("grpclib>=0.4.9,<0.5", "protobuf>=7.37"),
    "mdns": ("zeroconf>=0.154,<1",),
    "notify": ("apprise>=2.5",),
    "sim": ("matplotlib>=3.11", "numpy>=2.6"),
}
"""As in pyproject.toml. A checkout that is not installed has no metadata to read them from."""


def install_hint(extra: str) -> str:
    """Return the advice that ends a message about a missing extra."""
    return f"to add the extra {extra}, {_advice(EXTRAS[extra], Path(sys.prefix))}"


def _advice(packages: tuple[str, ...], environment: Path) -> str:
    """Recognize the installer by the files that it leaves in and around the environment."""
    names = shlex.join(packages)
    python = shlex.quote(sys.executable)
    options = " ".join(f"--with {shlex.quote(package)}" for package in packages)
    home = environment.parent.parent

    if environment.parent.name == "venvs" and _exists(environment / "pipx_metadata.json"):
        sudo = "" if os.access(environment, os.W_OK) else "sudo "
        pipx = f"{sudo}PIPX_HOME={shlex.quote(str(home))} pipx"
        # Without --force, pipx skips a package that is present in too old a version.
        return f"run: {pipx} inject --force {shlex.quote(environment.name)} {names}"
    if not _is_made_by_uv(environment):
        return f"run: {python} -m pip install {names}"
    # uv rebuilds the next three kinds, and then drops what it was not told to keep.
    if _exists(environment / "uv-receipt.toml"):
        return f"repeat your `uv tool install` with these options: {options}"
    if _exists(home / "CACHEDIR.TAG"):
        return f"put these options directly after `uvx` or `uv run`: {options}"
    if _exists(environment.parent / "uv.lock"):
        return f"run: uv add --project {shlex.quote(str(environment.parent))} {names}"
    return f"run: uv pip install --python {python} {names}"


def _is_made_by_uv(environment: Path) -> bool:
    try:
        settings = (environment / "pyvenv.cfg").read_bytes()
    except OSError:
        return False
    return any(line.startswith(b"uv =") for line in settings.splitlines())


def _exists(path: Path) -> bool:
    # Hides errors: a mark that we cannot see only leads to the general advice.
    return path.exists()
