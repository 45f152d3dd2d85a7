"""``python -m simulations.bench.peers``: our agents beside genuine Serf and Consul, in one run.

Each figure is measured on every system, in alternating order, on new pools in a private network.
Compare the ratios, since absolute values depend on the machine. Progress goes to standard error and
results to standard output.
"""

import argparse
import asyncio
import contextlib
import os
import platform
import sys
import time
lazy from collections.abc import Mapping, Sequence

from simulations.bench.comparison import print_report
from simulations.bench.figures import FIGURES
from simulations.bench.installation import add_installation_options, installed
from simulations.bench.lab import Lab, to_stderr
from simulations.bench.options import chosen
from simulations.bench.participant import RELEASE, RELEASE_NODE, SYSTEMS
from simulations.bench.report import Report
from simulations.bench.traffic import TrafficCounter
from simulations.cluster.network.machines import Router
from simulations.local.namespace import isolate
from simulations.peers import find_peer
lazy from simulations.bench.figure import Figure

EXAMPLES = """examples:
  python -m simulations.bench.peers -n 10                            everything, against Serf
  python -m simulations.bench.peers -n 30 -figures event,burst       two figures
  python -m simulations.bench.peers -figures start,idle -systems serf,consul,agent
  python -m simulations.bench.peers -figures power,cut -systems serf,agent
  python -m simulations.bench.peers -figures event -systems release,agent
  python -m simulations.bench.peers -n 10 -format json > result.json

The binaries are found through SERF_BIN and CONSUL_BIN or the search path. Above about 60 agents on
two cores the machine is measured, not the protocol.
"""
ON_REQUEST = ("stalled",)
"""Figures that mostly wait."""


def parse(arguments: Sequence[str] | None) -> argparse.Namespace:
    """Parse the command line. Exit with status 2 on bad usage."""
    parser = argparse.ArgumentParser(
        prog="python -m simulations.bench.peers",
        description="Measure our agents beside genuine peers and print values and ratios.",
        epilog=EXAMPLES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    return parse_with(parser, FIGURES, arguments)


def parse_with(
    parser: argparse.ArgumentParser, figures: Mapping[str, Figure], arguments: Sequence[str] | None
) -> argparse.Namespace:
    """Add the options of a comparison and parse them. The parser's own defaults take precedence."""
    defaults = {
        name: parser.get_default(name) or value
        for name, value in (("systems", "serf,node"), ("seconds", 30.0), ("trials", 3))
    }
    systems = dict.fromkeys([*SYSTEMS, RELEASE, RELEASE_NODE])
    parser.add_argument(
        "-n", type=int, default=10, metavar="N", help="agents per pool (default 10)"
    )
    parser.add_argument(
        "-figures",
        "--figures",
        default=",".join(
            name for name, one in figures.items() if name not in ON_REQUEST and not one.machines
        ),
        metavar="A,B",
        help=f"any of {', '.join(figures)} (default %(default)s)",
    )
    parser.add_argument(
        "-systems",
        "--systems",
        default=defaults["systems"],
        metavar="A,B",
        help=f"any of {', '.join(systems)} (default %(default)s); node is our library alone,"
        f" and {RELEASE_NODE} that of the release",
    )
    add_installation_options(parser)
    parser.add_argument(
        "-rpc",
        "--rpc",
        action="store_true",
        help="observe our agents through Serf's RPC instead of their debug log",
    )
    parser.add_argument(
        "-event-format",
        "--event-format",
        choices=("serf", "consul"),
        help="the format in which our agents fire (default consul beside Consul alone, else serf)",
    )
    parser.add_argument(
        "-seconds",
        "--seconds",
        type=float,
        default=defaults["seconds"],
        metavar="S",
        help="window (default %(default)g)",
    )
    parser.add_argument(
        "-trials",
        "--trials",
        type=int,
        default=defaults["trials"],
        help="repetitions within a figure (default %(default)s)",
    )
    parser.add_argument(
        "-rounds", "--rounds", type=int, default=1, help="repetitions of the whole run (default 1)"
    )
    parser.add_argument("-format", "--format", choices=("text", "json"), default="text")
    options = parser.parse_args(arguments)
    options.figures = chosen(parser, "figures", options.figures, figures)
    options.systems = chosen(parser, "systems", options.systems, systems)
    if RELEASE_NODE in options.systems and "/" in options.release:
        parser.error(f"{RELEASE_NODE} needs a commit as -release, not an installation")
    if options.event_format is None:
        is_beside_consul = "consul" in options.systems and "serf" not in options.systems
        options.event_format = "consul" if is_beside_consul else "serf"
    if options.n < 3:
        parser.error(f"-n {options.n} is below 3, where nothing spreads")
    if min(options.seconds, options.trials, options.rounds) <= 0:
        parser.error("-seconds, -trials and -rounds must be positive")
    return options


async def compare(
    options: argparse.Namespace,
    figures: Mapping[str, Figure],
    release: Sequence[str],
    *,
    isolated: bool,
    router: Router | None = None,
) -> Report:
    """Measure the selected figures on the selected systems."""
    report = Report(
        options.systems,
        {
            "agents": options.n,
            "seconds": options.seconds,
            "trials": options.trials,
            "rounds": options.rounds,
            "cores": os.cpu_count(),
            "python": platform.python_version(),
            "loop": options.loop,
            "event_format": options.event_format,
            "own_network": isolated,
            "release": options.release if release else None,
        },
        figures,
    )
    counter = TrafficCounter() if isolated else contextlib.nullcontext()
    with counter as traffic:
        lab = Lab(options.n, options.seconds, options.trials, to_stderr, traffic, release=release)
        lab.by_rpc = options.rpc
        lab.serf_format = options.event_format == "serf"
        lab.router = router
        turn = 0
        for number in range(1, options.rounds + 1):
            for name in options.figures:
                order = options.systems if turn % 2 == 0 else options.systems[::-1]
                turn += 1
                for system in order:
                    to_stderr(f"round {number} of {options.rounds}: {name}: {system}")
                    report.add(name, system, await figures[name].measure(lab, system))
        if traffic is not None and (lost := traffic.read().lost):
            to_stderr(
                f"the packet counter missed {lost} packets: packet figures are lower bounds\n"
            )
    return report


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command; returns its exit status."""
    return run(parse(arguments), FIGURES)


def run(options: argparse.Namespace, figures: Mapping[str, Figure]) -> int:
    """Print the report or the error, and return the exit status."""

    def measure() -> Report:
        for system in options.systems:
            if system in {"serf", "consul"}:
                find_peer(system)
        needs_machines = any(figures[name].machines for name in options.figures)
        router = Router.open() if needs_machines else None
        isolated = router is not None or isolate()
        if not isolated:
            to_stderr("no private network namespace: packets are not counted\n")
        started = time.monotonic()
        with installed(options) as release:
            report = asyncio.run(
                compare(options, figures, release, isolated=isolated, router=router)
            )
        to_stderr(f"measured in {time.monotonic() - started:.0f} s")
        return report

    return print_report(measure, options.format)


if __name__ == "__main__":
    sys.exit(main())
