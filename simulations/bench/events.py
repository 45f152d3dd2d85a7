"""``python -m simulations.bench.events``: what dependable events cost, in time and memory.

Our agent runs beside genuine Serf and the previous release. The method and most options
are those of `simulations.bench.peers`.
"""

import argparse
import sys
lazy from collections.abc import Sequence

from simulations.bench.delivery import LOG_SIZE, MISSED, figures
from simulations.bench.peers import parse_with, run

EXAMPLES = """examples:
  python -m simulations.bench.events                                   everything
  python -m simulations.bench.events -figures idle -seconds 60         one figure, more exactly
  python -m simulations.bench.events -release /opt/old/bin/gossip      beside an installation
"""


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command; returns its exit status."""
    parser = argparse.ArgumentParser(
        prog="python -m simulations.bench.events",
        description="Measure user events beside genuine Serf and the previous release.",
        epilog=EXAMPLES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.set_defaults(systems="serf,release,agent", loop="asyncio", seconds=8.0, trials=1)
    parser.add_argument(
        "-missed",
        "--missed",
        type=int,
        default=MISSED,
        metavar="N",
        help="events that the member of the figure return misses (default %(default)s)",
    )
    parser.add_argument(
        "-log-size",
        "--log-size",
        type=int,
        default=LOG_SIZE,
        metavar="BYTES",
        help="event_log_size for the figure memory (default %(default)s)",
    )
    options = parse_with(parser, figures(), arguments)
    if min(options.missed, options.log_size) <= 0:
        parser.error("-missed and -log-size must be positive")
    return run(options, figures(options.missed, options.log_size))


if __name__ == "__main__":
    sys.exit(main())
