"""``python -m simulations.bench.page``: measure the figures of the manual, and write them there."""

import argparse
import sys
import time
from pathlib import Path
lazy from collections.abc import Sequence

from gossip.system.extras import install_hint
from gossip.system.paths import exists
from simulations.bench.installation import ROOT, installed
from simulations.bench.options import chosen
from simulations.bench.page.pairing import pairs_table, with_release
from simulations.bench.page.parts import ALIASES, PARTS
from simulations.bench.page.results import LOOP, Results, conditions
from simulations.bench.page.writing import PAGES, missing, write
from simulations.reports import plots

PROGRAM = "python -m simulations.bench.page"
STORED = "docs/performance.json"
EXAMPLES = f"""examples:
  {PROGRAM}                    everything, about 30 minutes on two idle cores
  {PROGRAM} -parts dns,crowd   measure two parts again, and keep the others
  {PROGRAM} -paired            also measure the last release, and print the ratios
  {PROGRAM} -write             only write pages and plots from {STORED}

The results are saved after each part, and a part that fails does not stop the others. Pages are
written only when no figure is missing. Binaries are found through SERF_BIN, CONSUL_BIN and ETCD_BIN,
or the search path.
"""


def parse(arguments: Sequence[str] | None) -> argparse.Namespace:
    """Parse the command line. Exit with status 2 on bad usage."""
    parser = argparse.ArgumentParser(
        prog=PROGRAM,
        description=f"Measure beside genuine Serf and Consul, and rewrite {', '.join(PAGES)}.",
        epilog=EXAMPLES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add, every = parser.add_mutually_exclusive_group().add_argument, ", ".join(PARTS)
    add("-parts", default=",".join(PARTS), metavar="A,B", help=f"any of {every} (default all)")
    add("-write", action="store_const", const="", dest="parts", help="measure nothing")
    add = parser.add_argument
    add("-quick", action="store_true", help="a shortened trial run; the page says so")
    add("-paired", action="store_true", help="compare the README's rows with the last release")
    add("-root", type=Path, default=ROOT, metavar="DIR", help="the checkout (default this one)")
    options = parser.parse_args(arguments)
    names = chosen(parser, "parts", options.parts, PARTS | ALIASES)
    options.parts = list(dict.fromkeys(ALIASES.get(name, name) for name in names))
    return options


def measure(names: Sequence[str], path: Path, *, quick: bool, paired: bool) -> list[str]:
    """Replace these parts in the stored results. Return the errors of those that failed."""
    with_peers = any(PARTS[name].systems != "simulator" for name in names)
    current = conditions(quick=quick, with_peers=with_peers)
    results = Results(current)
    errors = []
    if exists(path) and (stored := Results.read(path)).parts.keys() - names:
        if not all(PARTS[name].separate for name in names):
            stored.move_to(current)
        results.conditions = stored.conditions
        # Dropped first, so that an old figure never stands in for one that fails now.
        results.parts = {name: part for name, part in stored.parts.items() if name not in names}
    results.save(path)
    began = time.monotonic()
    with installed(argparse.Namespace(loop=LOOP, systems=())):
        for number, name in enumerate(names, 1):
            started = time.monotonic()
            progress = f"part {number} of {len(names)}, after {started - began:.0f} s"
            print(f"\n== {name}: {progress}", file=sys.stderr, flush=True)
            part = with_release(name) if paired else PARTS[name]
            try:
                results.add(name, part.measure(quick=quick), time.monotonic() - started)
                if part.separate:
                    results.parts[name]["conditions"] = current
            except (RuntimeError, OSError, ValueError) as error:
                errors.append(f"{name}: {error}; its output is above")
            results.save(path)
    return errors


def run(options: argparse.Namespace) -> int:
    """Measure and write. Return the exit status."""
    for name in PAGES:
        if not exists(options.root / name):
            raise OSError(f"{options.root} has no {name}: name a checkout with -root")
    if not plots.available():
        raise OSError(f"the plots need matplotlib; {install_hint('sim')}")
    path = options.root / STORED
    errors = []
    if options.parts:
        errors = measure(options.parts, path, quick=options.quick, paired=options.paired)
    results = Results.read(path)
    if options.paired:
        print(pairs_table(results))
    if lacking := missing(results):
        errors += [f"{part}: not measured: {', '.join(keys)}" for part, keys in lacking.items()]
        again = f"{PROGRAM} -parts {','.join(lacking)}" + " -quick" * results.conditions["quick"]
        print("", *errors, f"error: no page was written; run {again}", sep="\n", file=sys.stderr)
        return 1
    write(results, options.root)
    print(f"wrote {', '.join(PAGES)} and the plots from {STORED}")
    return 0


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command and return its exit status."""
    try:
        return run(parse(arguments))
    except KeyboardInterrupt:
        print("\ninterrupted; finished parts are saved, and -write lists the rest", file=sys.stderr)
        return 130
    except OSError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1


if __name__ == "__main__":
    sys.exit(main())
