"""``gossip simulate``: the commands of ``python -m simulations``, for an installed package."""

from agent.commands.support.arguments import subcommand
from agent.commands.support.base import FORMAT, Command
lazy from agent.commands.support.base import Context
lazy from simulations.__main__ import run_program

__all__ = ["COMMAND", "run_simulation"]

_FOR_USERS = {
    "agents": ("-n 3", "Run a demo cluster on this machine until Ctrl-C."),
    "cluster": ("--plan kill-and-pause", "Run a plan of faults on real agents, or your program."),
    "run": ("partition-and-heal --seed 3", "Run a plan in virtual time."),
    "compare": ("kill-and-pause", "Run a plan in both ways, and compare the results."),
    "sweep": ("kill-and-pause --vary nodes=10,20", "Run a plan over values and seeds, with plots."),
    "examples": ("", "Copy the manual's example plans and programs into a new directory."),
}
_EXPERIMENTS = {
    "simulate": ("--tiny", "Write one report on a large pool, slow members and real processes."),
    "scenarios": ("", "List the experiments."),
    "scenario": ("spread --tiny", "Run an experiment, and compare it with theory."),
    "scale": ("--nodes 1000", "Measure the speed and memory of a large simulated pool."),
    "model": ("--members 100000", "Estimate the behaviour of a pool too large to simulate."),
}
_SELF_TESTS = {
    "replay": ("incident.rec", "Run a flight record again, like gossip record replay."),
    "campaign": ("--seeds 4", "Check the invariants of many pools under random faults."),
    "plan": ("17", "Print the faults of a campaign's seed as a plan."),
    "planted": ("", "Test the protocol's checkers with planted bugs."),
    "fuzz": ("--inputs 10000", "Fuzz the decoders of packets, streams and files."),
    "consistency": ("--duration 5m", "Check three servers on etcd under faults."),
}
_EXAMPLES = _FOR_USERS | _EXPERIMENTS | _SELF_TESTS
"""Arguments and a summary of each subcommand, so that help and completion load no simulator."""


def run(context: Context) -> int:
    """Run one subcommand, which parses its own options."""
    name, args = subcommand(context, "simulate", dict.fromkeys(_EXAMPLES, ()))
    return run_simulation(context, name, args)


def run_simulation(
    context: Context,
    name: str,
    args: list[str],
    *,
    program: str = "gossip simulate",
    usage: str | None = None,
) -> int:
    """Run a subcommand of the simulator and return its exit code.

    Another command passes its own `program` and `usage`, which an invalid option then shows.
    """
    as_json = context.json and name != "plan"  # a plan is always printed as JSON
    return run_program([name, *(["--json"] if as_json else []), *args], program, usage)


def _examples(group: dict[str, tuple[str, str]]) -> list[tuple[str, str]]:
    return [
        (f"gossip simulate {name} {args}".rstrip(), text) for name, (args, text) in group.items()
    ]


COMMAND = Command(
    "simulate",
    "subcommand [its options]",
    "Runs clusters on this machine, as processes or in virtual time, and puts them under faults. "
    "`gossip simulate <subcommand> --help` shows the options of a subcommand. Before the "
    "subcommand, -format=json stands for its --json.\n\n"
    "Exits with 1 when an invariant broke or a goal was missed, and with 2 when the subcommand "
    "rejects its options. Plots and the subcommand model need the extra sim.",
    flags=(FORMAT,),
    examples=_examples(_FOR_USERS),
    more_examples={
        "Experiments on the protocol": _examples(_EXPERIMENTS),
        "Replays and self-tests": _examples(_SELF_TESTS),
    },
    run=run,
    flags_first=True,
    words=tuple(_EXAMPLES),
)
