"""``python -m simulations.incidents [-seeds N | -seed N]``: compare notifications with the truth.

Real agents suffer random faults in virtual time. The exit status is 1 if their webhook missed a
lasting fault, or got a message that is false, late or repeated.
"""

from __future__ import annotations

import argparse
import sys
from collections import Counter, defaultdict
from statistics import median
from typing import TYPE_CHECKING

from simulations.incidents.faults import run
from simulations.incidents.plan import MIN_SIZE, Kind, draw
from simulations.incidents.rules import is_lasting, judge, time_to_chat

if TYPE_CHECKING:
    from collections.abc import Sequence

    from simulations.incidents.record import Record

MAX_SEEDS_SHOWN = 8


def main(argv: Sequence[str] | None = None) -> int:
    """Run the command; returns its exit status."""
    options = _options(argv)
    seeds = range(1, options.seeds + 1) if options.seed is None else [options.seed]
    records = []
    for seed in seeds:
        plan = draw(seed, options.kind or list(Kind), options.faults, options.size)
        kinds = " ".join(fault.kind for fault in plan.faults)
        print(f"seed {seed}: {kinds}: ", end="", file=sys.stderr, flush=True)
        records.append(run(plan))
        broken = sorted({one.rule for one in judge(records[-1])})
        print(f"WRONG {' '.join(broken)}" if broken else "right", file=sys.stderr)
    if options.seed is None:
        _print_faults(records)
        _print_violations(records)
    else:
        _print_story(records[0], views=options.views)
    return 1 if any(map(judge, records)) else 0


def _options(argv: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="simulations.incidents", description=__doc__)
    which = parser.add_mutually_exclusive_group()
    which.add_argument("-seeds", type=int, default=40, metavar="N", help="run 1 to N (default 40)")
    which.add_argument("-seed", type=int, metavar="N", help="run one seed, and print its story")
    parser.add_argument("-views", action="store_true", help="add each agent's changes and history")
    parser.add_argument("-faults", type=int, default=3, metavar="N", help="per seed (default 3)")
    parser.add_argument("-size", type=int, metavar="N", help="members (default 5 to 9)")
    parser.add_argument(
        "-kind", action="append", type=Kind, choices=list(Kind), help="only such faults; repeatable"
    )
    options = parser.parse_args(argv)
    if options.size is not None and options.size < MIN_SIZE:
        parser.error(f"-size must be at least {MIN_SIZE}")
    if min(options.seeds, options.faults) < 1:
        parser.error("-seeds and -faults must be at least 1")
    if options.views and options.seed is None:
        parser.error("-views needs -seed")
    return options


def _print_story(record: Record, *, views: bool) -> None:
    plan = record.plan
    expects_back = "on" if plan.expects_back else "off"
    print(f"{len(plan.names)} members, server {plan.server or 'none'}, expect_back {expects_back}")
    lines = list(record.actions)
    for episode in record.episodes:
        for one in episode.messages:
            ending = "" if one.lasted is None else f" ({one.ending}, {one.lasted:.0f} s)"
            lines.append((one.at, f"  > {one}{ending}\n{'':13}{one.text}"))
    if views:
        began_at = record.episodes[0].began_at
        lines += [(at, f"      {text}") for at, text in record.views if at >= began_at]
    for at, text in sorted(lines, key=lambda line: line[0]):
        print(f"{at:7.1f}  {text}")
    for violation in judge(record):
        print(f"WRONG  {violation.rule} ({violation.fault}): {violation.text}")


def _print_faults(records: list[Record]) -> None:
    print("fault         made  lasting  messages  seconds to the chat")
    for kind in Kind:
        made = [
            (run.plan, one) for run in records for one in run.episodes if one.fault.kind is kind
        ]
        lasting = [one for plan, one in made if is_lasting(plan, one)]
        messages = sum(len(one.messages) for _, one in made)
        line = f"{kind:12}{len(made):6}{len(lasting):9}{messages:10}"
        times = [seconds for seconds in map(time_to_chat, lasting) if seconds is not None]
        if times and kind not in {Kind.CRASH_LOOP, Kind.SWITCH}:
            line += f"  median {median(times):.1f}, at most {max(times):.1f}"
        if made:
            print(line)


def _print_violations(records: list[Record]) -> None:
    found: dict[tuple[str, str], Counter[int]] = defaultdict(Counter)
    for record in records:
        for one in judge(record):
            found[one.rule, one.fault][record.plan.seed] += 1
    for (rule, fault), seeds in sorted(found.items()):
        shown = " ".join(map(str, list(seeds)[:MAX_SEEDS_SHOWN]))
        print(f"WRONG  {rule:9}{fault:12}{seeds.total():4}  seeds {shown}")
    print(f"{sum(not judge(record) for record in records)} of {len(records)} seeds are right")


if __name__ == "__main__":
    sys.exit(main())
