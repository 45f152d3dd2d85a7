"""``examples``: copy the manual's examples and the included plans, for a user without a checkout."""

import shutil
import sys
from pathlib import Path
lazy import argparse

from gossip.system.paths import exists, is_folder, matching
from simulations.commands.terminal import add_command, json_option, say, say_json
from simulations.plans.plan import INCLUDED_PLANS
lazy from simulations.commands.terminal import Subparsers

__all__ = ["add_to"]

IN_WHEEL = Path(__file__).parents[1] / "examples"
IN_CHECKOUT = Path(__file__).parents[2] / "docs" / "examples"
PATTERNS = ("*.py", "*/*.py", "*/*.sh", "*/*.toml")
"""The same files that setup.py puts into a wheel."""
EXAMPLES = """examples:
  python -m simulations examples                             creates the directory examples
  python -m simulations cluster examples/redis/plan.toml     runs one of them
  python -m simulations run examples/plans/loss.toml         runs your copy of an included plan
"""


def add_to(commands: Subparsers) -> None:
    """Add the subcommand."""
    command = add_command(
        commands,
        "examples",
        "copy the manual's example plans and programs",
        "Copy the manual's plans and programs, and the included plans, into a new directory, and list them.",
        EXAMPLES,
        parents=[json_option()],
    )
    command.add_argument(
        "directory",
        nargs="?",
        type=Path,
        default=Path("examples"),
        metavar="DIR",
        help="the directory to create (examples)",
    )
    command.set_defaults(do=copy_examples)


def copy_examples(options: argparse.Namespace) -> int:
    """Run the command. It refuses an existing directory, which may hold the user's edits."""
    source = IN_WHEEL if is_folder(IN_WHEEL) else IN_CHECKOUT
    # Hides errors: these are files of our own package, which Python has just read.
    files = sorted(file for pattern in PATTERNS for file in source.glob(pattern))
    if not files:
        sys.stderr.write("error: this installation was built without docs/examples\n")
        return 1
    if exists(options.directory):
        sys.stderr.write(f"error: {options.directory} exists: name a new directory\n")
        return 1
    places = {file: file.relative_to(source) for file in files}
    included = sorted([*matching(INCLUDED_PLANS, "*.toml"), *matching(INCLUDED_PLANS, "*.hcl")])
    places |= {file: Path("plans", file.name) for file in included}
    copies = []
    for file, place in places.items():
        copy = options.directory / place
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(file, copy)
        if copy.suffix == ".sh":  # plans run them directly, and not every installer keeps modes
            copy.chmod(0o755)
        copies.append(str(copy))
    if options.json:
        say_json({"files": copies})
    else:
        say("\n".join(copies))
    return 0
