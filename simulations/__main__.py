"""``python -m simulations`` and ``gossip simulate``: local demo clusters and experiments."""

import argparse
import os
import sys
from importlib import import_module
lazy from collections.abc import Sequence

PROGRAM = "python -m simulations"
"""The name in the source of help texts. `command_line` replaces it by the one that was typed."""
COMMANDS = (
    "agents", "cluster", "run", "sweep", "examples", "replay",
    "simulate", "scenario", "scale", "model",
    "campaign", "planted", "fuzz", "consistency",
)  # fmt: skip
"""Modules that add their subcommands, in the order of the help."""
EXAMPLES = """examples:
  python -m simulations agents -n 3                          a demo cluster, until Ctrl-C
  python -m simulations cluster partition-and-heal           a plan on real agents, as processes
  python -m simulations run faults.toml --seed 3             faults of your own
  python -m simulations compare                              one plan on real agents and in virtual time
  python -m simulations sweep my.toml --vary nodes=10,30     a plan over values and seeds, with plots
  python -m simulations examples                             copy the manual's plans and programs
  python -m simulations replay incident.rec                  run a file of 'gossip record save' again

experiments on the protocol:
  python -m simulations simulate                             a large pool, slow members, real processes: one report
  python -m simulations scenario all --quick                 experiments beside theory, with a report
  python -m simulations scenario lifeguard --seed 7 --out reports/lifeguard
  python -m simulations scale --nodes 1000                   speed and memory of a large pool
  python -m simulations model --members 1000000              what to expect of a million members

checks of gossip-agent itself:
  python -m simulations campaign --seeds 60 --minutes 5      many pools under faults, on all cores
  python -m simulations campaign --replay 17 --minutes 5     replay a seed and trace its failure
  python -m simulations plan 17 --minutes 5                  the faults of that seed, as a file
  python -m simulations planted                              test the checkers with planted bugs
  python -m simulations fuzz --inputs 2000000                fuzz the network and disk decoders
  python -m simulations consistency --duration 5m            three servers on etcd under faults

exit status: 0 when all went well, 1 when an invariant broke or a goal was missed,
2 for bad usage, 130 when interrupted. COMMAND --help shows more of each.
"""  # noqa: E501 - a table
INTERRUPTED = 130
"""Exit status after Ctrl-C, as shells give it."""


def command_line(
    modules: Sequence[str] = COMMANDS, program: str = PROGRAM, usage: str | None = None
) -> argparse.ArgumentParser:
    """Build the parser. Calling ``options.do(options)`` runs the chosen subcommand.

    `usage` replaces the subcommands' usage lines, for a `program` that has flags of its own.
    """
    parser = argparse.ArgumentParser(
        prog=program,
        epilog=EXAMPLES,
        description="Agents on this machine, and experiments in virtual time and on processes.",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    subparsers = parser.add_subparsers(dest="command", required=True, metavar="COMMAND")
    for name in modules:
        import_module(f"simulations.commands.{name}").add_to(subparsers)
    for command in subparsers.choices.values():
        command.usage = usage or command.usage
    for one in (parser, *subparsers.choices.values()):
        one.epilog = (one.epilog or "").replace(PROGRAM, program)
        # Flags take one dash or two, as those of the other commands. The help shows only two.
        flags = one._option_string_actions  # noqa: SLF001 - argparse has no hidden aliases
        flags |= {flag[1:]: action for flag, action in flags.items() if flag.startswith("--")}
    return parser


def main(
    arguments: Sequence[str] | None = None, program: str = PROGRAM, usage: str | None = None
) -> int:
    """Run the command and return its exit status. Exit with status 2 on bad usage."""
    arguments = sys.argv[1:] if arguments is None else arguments
    # Importing the other commands would triple the start time.
    named = [name for name in arguments[:1] if name in COMMANDS]
    options = command_line(named or COMMANDS, program, usage).parse_args(arguments)
    status = 0
    try:
        status = options.do(options)
        sys.stdout.flush()
    except KeyboardInterrupt:
        sys.stderr.write("\nInterrupted.\n")
        return INTERRUPTED
    except BrokenPipeError:
        # The reader closed the pipe. Redirect stdout so that the flush at exit does not fail.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
    except OSError as error:
        sys.stderr.write(f"error: {error}\n")
        return 1
    return status


def run_program(arguments: Sequence[str], program: str = PROGRAM, usage: str | None = None) -> int:
    """Like `main`, but end the process at once after Ctrl-C."""
    status = main(arguments, program, usage)
    if status == INTERRUPTED:
        # A normal exit would wait for threads that are blocked on the terminated workers.
        sys.stdout.flush()
        os._exit(status)
    return status


if __name__ == "__main__":
    sys.exit(run_program(sys.argv[1:]))
