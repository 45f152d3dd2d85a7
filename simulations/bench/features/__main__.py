"""``python -m simulations.bench.features``: what is dear, or grows faster than its job.

Progress goes to standard error, and the table to standard output.
"""

import argparse
import asyncio
import contextlib
import os
import sys
import tempfile
from itertools import product
from pathlib import Path
from typing import NamedTuple
lazy from collections.abc import Awaitable, Callable, Sequence

from simulations.bench.comparison import print_report
from simulations.bench.features import (
    acl,
    consumers,
    datacenters,
    etcd,
    events,
    fixture,
    https,
    library,
    members,
)
from simulations.bench.features.gaps import AGENT, CONSUL, FACTORS, Row, table
from simulations.bench.features.trial import Run, Trial
from simulations.bench.installation import add_installation_options, installed
from simulations.bench.lab import to_stderr
from simulations.bench.options import parse_comparison
from simulations.bench.participant import RELEASE
from simulations.local.namespace import isolate
from simulations.local.ports import Ports

EXAMPLES = """examples:
  python -m simulations.bench.features                      everything, in about five minutes
  python -m simulations.bench.features -subjects acl,etcd -release 09cc5897
  python -m simulations.bench.features -subjects https -alone

A gap is the larger of our CPU time over Consul's, and our growth over that of the job. Ignore a gap
below 1.5 on a busy machine. Binaries are found through CONSUL_BIN and ETCD_BIN, or the search path.
"""


class Subject(NamedTuple):
    """How to measure a subject.

    Attributes:
        others: the other systems that have at least some of its features. The trials of a subject
            without any run one after another, since each has a crowd or counts this process's CPU.
        unlike: how the work differs from Consul's. It is printed below a table that compares them.
    """

    measure: Callable[[Trial], Awaitable[None]]
    others: Sequence[str] = ()
    unlike: str = ""


SUBJECTS = {
    "https": Subject(https.measure, (CONSUL, RELEASE)),
    "acl": Subject(acl.measure, (CONSUL, RELEASE)),
    "etcd": Subject(etcd.measure, (CONSUL, RELEASE), etcd.UNLIKE),
    "dc": Subject(datacenters.measure, (CONSUL, RELEASE), datacenters.UNLIKE),
    "events": Subject(events.measure, (CONSUL, RELEASE)),
    "consumers": Subject(consumers.measure, (AGENT,)),  # so that both sizes take turns
    "members": Subject(members.measure),
    "sync": Subject(library.measure_sync),
    "workers": Subject(library.measure_workers),
    "fixture": Subject(fixture.measure),
}


def parse(arguments: Sequence[str] | None) -> argparse.Namespace:
    """Parse the command line. Exit with status 2 on bad usage."""
    parser = argparse.ArgumentParser(
        prog="python -m simulations.bench.features",
        description="Time features at a small and a tenfold input, and print the worst gap first.",
        epilog=EXAMPLES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add_installation_options(parser)
    numbers = {
        "rounds": (5, "samples of each operation"),
        "seconds": (0.05, "duration of a sample"),
        "scale": (1.0, "shrinks every input, for a quick look"),
    }
    lists = {"subjects": SUBJECTS}
    parser.add_argument("-alone", "--alone", action="store_true", help="measure without Consul")
    parser.set_defaults(release="")
    options = parse_comparison(parser, arguments, lists, numbers, formats=("text",))
    if options.scale > 1:
        parser.error("-scale is at most 1, since some tenfold inputs are at their limits")
    options.systems = [AGENT]
    if not options.alone:
        options.systems.append(CONSUL)
    if options.release:
        options.systems.append(RELEASE)
    return options


def notes(options: argparse.Namespace) -> list[str]:
    """Return a note for each measured subject whose comparison with Consul is not like with like."""
    if CONSUL not in options.systems:
        return []
    return [
        f"{name}: {SUBJECTS[name].unlike}" for name in options.subjects if SUBJECTS[name].unlike
    ]


async def measure(options: argparse.Namespace) -> list[Row]:
    """Run each subject at both sizes, on each system that has it."""
    with installed(options) as release:
        os.environ["GOMAXPROCS"] = "1"  # or Go's idle threads would spin, and count as work
        run = Run(options.scale, options.rounds, options.seconds, release)
        for name in options.subjects:
            others = SUBJECTS[name].others
            systems = [one for one in options.systems if one == AGENT or one in others]
            trials = (_run_trial(run, name, *pair) for pair in product(systems, FACTORS))
            if others:
                await asyncio.gather(*trials)
            else:
                for trial in trials:
                    await trial
    return list(run.rows.values())


async def _run_trial(run: Run, name: str, system: str, factor: int) -> None:
    """A trial that fails keeps the turn, so that the others rest until they are cancelled."""
    await run.turn.acquire()
    to_stderr(f"{system}, x{factor}: {name}: starting")
    async with contextlib.AsyncExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="gossip-features-")))
        ports = stack.enter_context(Ports())
        await SUBJECTS[name].measure(Trial(run, name, system, factor, folder, ports, stack))
    run.turn.release()


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command and return its exit status."""
    options = parse(arguments)
    if not isolate():
        print("error: the crowd needs a network namespace, which was refused", file=sys.stderr)
        return 1

    def print_table() -> int:
        rows = asyncio.run(measure(options))
        print(file=sys.stderr)
        print(table(rows), *notes(options), sep="\n\n")
        return 0

    return print_report(print_table, options.format)


if __name__ == "__main__":
    sys.exit(main())
