"""``scale``: how fast a large pool is simulated, and how much memory it takes."""

import sys
lazy import argparse

from simulations.commands.terminal import (
    add_command,
    between,
    json_option,
    say,
    say_json,
)
from simulations.experiments.scenarios.support.scale import measure
from simulations.plans.plan import MAX_NODES
lazy from simulations.commands.terminal import Subparsers

__all__ = ["add_to"]

KIND_OF_DEATH = (
    "The dead member was a killed process, whose machine refuses connections. "
    "A dead machine is noticed later: `gossip simulate model` shows both.\n"
)
"""It goes to standard error, because scripts take every line or field of the output for a figure."""


def add_to(commands: Subparsers) -> None:
    """Add the subcommand."""
    command = add_command(
        commands,
        "scale",
        "speed and memory of a large pool",
        "Measure how fast a large pool is simulated on one core, and how much memory it takes.",
        """examples:
  python -m simulations scale                                1,000 nodes: half a minute
  python -m simulations scale --nodes 10000                  an event, a kill and a leave among 10,000: two minutes
""",  # noqa: E501 - a table
        parents=[json_option()],
    )
    command.add_argument(
        "--nodes", type=between(3, MAX_NODES, int), default=1000, help="pool size (1000)"
    )
    command.add_argument(
        "--seconds", type=between(0.1, 86_400), default=10.0, help="idle virtual seconds (10)"
    )
    command.add_argument("--idle", action="store_true", help="leave out event, kill and leave")
    command.add_argument(
        "--coordinates", action="store_true", help="let the nodes learn network coordinates"
    )
    command.set_defaults(do=scale)


def scale(options: argparse.Namespace) -> int:
    """Measure a large pool."""

    def on_progress(step: str) -> None:
        sys.stderr.write(f"... {step}\n")

    figures = measure(
        options.nodes,
        seconds=options.seconds,
        idle_only=options.idle,
        coordinates=options.coordinates,
        on_progress=on_progress,
    )
    if options.json:
        say_json(figures)
    else:
        for name, value in figures.items():
            say(
                f"{name:44} {value:>14,.2f}"
                if isinstance(value, float)
                else f"{name:44} {value:>14,}"
            )
    if not options.idle:
        sys.stdout.flush()
        sys.stderr.write(KIND_OF_DEATH)
    return 0
