"""The tag and the ``deploy`` handler that let a user try the deployment guide on ``make run``.

The hints of that demo also get the name of the ``gossip`` command here.
"""

import os
import shlex
import shutil
import sys
import sysconfig
from pathlib import Path

from gossip.system.paths import is_file, is_folder
from simulations.local.python import python_module

__all__ = ["deployment_flags", "deployment_hint", "gossip_command"]

TAG = "app=web"
HANDLER = (
    "version=$(cat); sleep 1; "
    # With several datacenters, names have a prefix, as in dc2-node3.
    'if {{ [ "$version" = v2-bad ] || [ "$version" = broken ]; }} '
    '&& [ "${{SERF_SELF_NAME#*-}}" = node3 ]; '
    "then echo 'this version does not start' >&2; exit 3; fi; "
    'printf "%s\\n" "$version" >{folder}/"$SERF_SELF_NAME"/version'
)
"""Writes the payload to a file. The versions ``v2-bad`` and ``broken`` fail on node3."""


def deployment_flags(folder: Path) -> list[str]:
    """Return the flags for agents whose own folders are in `folder`."""
    handler = HANDLER.format(folder=shlex.quote(str(folder.absolute())))
    return [f"-tag={TAG}", f"-event-handler=latest:deploy={handler}"]


def gossip_command() -> str:
    """Return the shell words that run this installation's ``gossip`` in another terminal.

    That is plain ``gossip`` if the other terminal will find it, and otherwise its absolute path.
    The other terminal may have another working directory, and has not activated our virtual or
    conda environment. So relative folders on our PATH, and that of the environment, are ignored.
    """
    scripts = Path(sysconfig.get_path("scripts"))
    script = scripts / "gossip"
    if not is_file(script):  # such as a checkout that is not installed
        return shlex.join(python_module("agent"))
    folders = [folder for folder in os.get_exec_path() if Path(folder).is_absolute()]
    if sys.prefix != sys.base_prefix or is_folder(Path(sys.prefix, "conda-meta")):
        folders = [folder for folder in folders if Path(folder).resolve() != scripts.resolve()]
    found = shutil.which("gossip", path=os.pathsep.join(folders))
    if found and script.samefile(found):
        return "gossip"
    return shlex.quote(str(script))


def deployment_hint(url: str, folder: Path) -> str:
    """Return the commands that roll out a version through the agent at `url`, and show it."""
    # Without the address, CONSUL_HTTP_ADDR could lead the rollout to a real cluster.
    return (
        f"  {gossip_command()} event -http-addr={url} -where={TAG} -batch=2 deploy v2\n"
        f"  grep . {shlex.quote(str(folder))}/*/version\n"
    )
