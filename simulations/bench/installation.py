"""Equal conditions for our agent and another release: compiled bytecode and one event loop."""

import compileall
import contextlib
import os
import shutil
import tempfile
from pathlib import Path
from unittest import mock
lazy import argparse
lazy from collections.abc import Iterator, Sequence

import gossip
from simulations.bench.participant import LIBRARY_MEMBER, RELEASE, RELEASE_NODE
from simulations.peers.release import LAST_RELEASE, release_command

__all__ = ["ROOT", "add_installation_options", "installed"]

ROOT = Path(__file__).parents[2]


def add_installation_options(parser: argparse.ArgumentParser) -> None:
    """Add the options that `installed` reads. The parser's own defaults take precedence."""
    parser.add_argument(
        "-release",
        "--release",
        default=LAST_RELEASE,
        metavar="COMMIT|PATH",
        help="the system release: a commit, or the path of an installed gossip (default %(default)s)",
    )
    parser.add_argument(
        "-loop",
        "--loop",
        choices=("auto", "asyncio"),
        default=parser.get_default("loop") or "auto",
        help="auto is uvloop if installed; asyncio hides it, as after a plain pip install"
        " (default %(default)s)",
    )


@contextlib.contextmanager
def installed(options: argparse.Namespace) -> Iterator[Sequence[str]]:
    """Prepare the environment of agents. Yield the release's command, if a system needs it."""
    with (
        mock.patch.dict(os.environ),
        tempfile.TemporaryDirectory(prefix="gossip-release-") as release,
        tempfile.TemporaryDirectory(prefix="gossip-hidden-") as hidden,
    ):
        if options.loop == "asyncio":
            Path(hidden, "uvloop.py").write_text("raise ImportError('hidden by -loop asyncio')\n")
            paths = (hidden, os.environ.get("PYTHONPATH"))
            os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, paths))
        compared = not {RELEASE, RELEASE_NODE}.isdisjoint(options.systems)
        command = release_command(options.release, Path(release)) if compared else ()
        if RELEASE_NODE in options.systems:
            # The same program drives both libraries, so that only they differ.
            program = LIBRARY_MEMBER.replace(".", "/") + ".py"
            shutil.copy(ROOT / program, Path(release, program))
        # As pip does. An agent that compiles a module at first use takes more time and memory.
        os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
        library = Path(gossip.__file__).parent  # in a wheel, it is not beside the others
        for folder in (Path(release), library, ROOT / "agent", ROOT / "simulations"):
            compileall.compile_dir(folder, quiet=2)
        yield command
