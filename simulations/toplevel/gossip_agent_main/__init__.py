"""Start our programs without clashing with the user's modules.

Many projects have their own ``agent``, ``gossip`` or ``simulations``. Installed, on PYTHONPATH or in
the working directory, it would be run instead of our package. Importing this uniquely named module
ties those names to the packages installed with it. It has two uses::

    gossip ARGUMENTS                       the installed command, which calls `main`
    python -P THIS_FILE MODULE ARGUMENTS   like ``python -m``, for our child processes
"""

import os
import sys
from importlib.machinery import FileFinder, ModuleSpec, SourceFileLoader

__all__ = ["main"]

PACKAGES = ("agent", "gossip", "simulations")
_FOLDER = os.path.realpath(__file__).rsplit(os.sep, 2)[0]  # pathlib would cost 3 ms
ROOT = _FOLDER.removesuffix(f"{os.sep}simulations{os.sep}toplevel")
"""``site-packages``, or the source of an editable install."""
FOLDERS = (f"{ROOT}/gossip-agent-packages", ROOT)
"""Where our packages are. A wheel has ``agent`` and ``simulations`` in the first; see setup.py."""


class _Finder:
    """Finds our packages in `FOLDERS`, whatever `sys.path` holds."""

    @staticmethod
    def find_spec(name: str, _path: object = None, _target: object = None) -> ModuleSpec | None:
        """Return the package of this name, or None if it is not one of ours."""
        if name not in PACKAGES:
            return None
        for folder in FOLDERS:
            # PathFinder would ask gossip_agent_path, which prefers the user's package.
            if spec := FileFinder(folder, (SourceFileLoader, [".py"])).find_spec(name):
                return spec
        return None


# At import, because a worker of multiprocessing imports the main script without calling `main`.
sys.meta_path.insert(0, _Finder)


def main() -> int:
    """Run the command ``gossip`` and return its exit code."""
    from agent import cli  # noqa: PLC0415 - only after the finder is installed

    return cli.main()


if __name__ == "__main__":
    import runpy

    del sys.argv[0]
    runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
