"""``model``: predict the behaviour of very large pools, or validate the model."""

import sys
import time
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any
lazy import argparse
lazy from collections.abc import Iterable, Mapping, Sequence

from gossip.config import Config
from gossip.system.extras import install_hint
from simulations.commands.terminal import (
    Steps,
    add_command,
    between,
    json_option,
    positive,
    say,
    say_json,
    writable,
)
from simulations.reports.document import Document
from simulations.reports.plots import available
from simulations.reports.tables import markdown_table
from simulations.reports.units import number, unit_of
lazy from simulations.commands.terminal import Subparsers
lazy from simulations.experiments.model.agreement import Agreement
lazy from simulations.experiments.model.planning import Expected
lazy from simulations.experiments.model.spread import Pool
lazy from simulations.reports.scenario import Lines

__all__ = ["add_to"]

VALIDATED = (100, 300, 1000)
"""The pool sizes at which the model is compared with the exact simulator."""
LEAST_SEEDS = 8
"""The minimum number of seeds for a meaningful comparison."""
COMPARED = ("death first suspected after, s", "death known to all after, s")
"""The figures that the text shows for both kinds of death. The JSON has all."""
KINDS_OF_DEATH = (
    "The machine of a killed process refuses connections, which allows an early verdict.",
    "A dead machine is silent, so the others wait until their suspicion times out.",
)


def add_to(commands: Subparsers) -> None:
    """Add the subcommand."""
    command = add_command(
        commands,
        "model",
        "what to expect of a million members",
        "Compute how news spreads and how deaths are detected in pools too large to simulate node by node.",
        """examples:
  python -m simulations model                                100,000 members: a minute
  python -m simulations model --members 1000000          ten to fifteen minutes
  python -m simulations model --members 50000 --loss 0.01 --latency 20 --seeds 5 --out reports/model
  python -m simulations model --validate                     beside the exact simulator: many minutes

Time grows with the members and with the seeds, and on a slow network it shrinks.

exit status: 1 when --validate finds them too far apart.
""",
        parents=[json_option()],
    )
    command.add_argument(
        "--members", type=between(8, 10_000_000, int), default=100_000, help="pool size (100000)"
    )
    command.add_argument(
        "--loss", type=between(0, 0.5), default=0.0, help="share of packets lost (0)"
    )
    command.add_argument(
        "--latency", type=between(0.01, 200), default=0.5, help="one way, milliseconds (0.5)"
    )
    command.add_argument("--seeds", type=positive, default=1, help="runs that are averaged (1)")
    command.add_argument("--seed", type=int, default=1, help="the first seed (1)")
    command.add_argument(
        "--out", type=Path, metavar="DIR", help="write report.md, report.json and plots"
    )
    command.add_argument(
        "--validate",
        action="store_true",
        help=f"compare with the exact simulator instead, at {', '.join(map(str, VALIDATED))} members",
    )
    command.set_defaults(do=model)


def model(options: argparse.Namespace) -> int:
    """Model a pool, or compare the model with the simulator."""
    try:
        from simulations.experiments.model.spread import Pool  # noqa: PLC0415 - NumPy is an extra
    except ModuleNotFoundError:
        sys.stderr.write(f"gossip simulate model: needs NumPy; {install_hint('sim')}\n")
        return 2
    try:
        pool = Pool(
            members=options.members,
            config=Config.lan("member"),
            latency=options.latency / 1000,
            loss=options.loss,
        )
    except ValueError as error:
        sys.stderr.write(f"gossip simulate model: {error}\n")
        return 2
    if options.out is not None and not writable(options.out):
        return 2
    return _validate(pool, options) if options.validate else _plan(pool, options)


def _plan(pool: Pool, options: argparse.Namespace) -> int:
    from simulations.experiments.model.planning import (  # noqa: PLC0415 - NumPy is an extra
        DEATH_IN_FIGURES,
        plan,
        plots,
    )

    seeds = range(options.seed, options.seed + options.seeds)
    started = time.monotonic()
    expected = plan(pool, seeds, on_progress=Steps().on_progress)
    figures = expected.figures
    data = {
        "members": pool.members,
        "latency_seconds": pool.latency,
        "loss": pool.loss,
        "seeds": list(seeds),
        "figures": figures,
        "death_in_figures": DEATH_IN_FIGURES,
        "deaths": {
            kind: {way: outcome.figures for way, outcome in ways.items()}
            for kind, ways in expected.deaths.items()
        },
        "took_seconds": time.monotonic() - started,
    }
    drawn = plots(pool, expected, len(seeds))
    lines = [*_table(pool, figures, DEATH_IN_FIGURES), *_both_deaths(expected)]
    _finish("What to expect of a pool", lines, drawn, data, options)
    return 0


def _table(
    pool: Pool, figures: dict[str, dict[str, float]], died: Mapping[str, str]
) -> Iterable[str]:
    """Yield one table per kind of figure, each with a common unit. `died` is each way's death."""
    yield f"{pool.members:,} members, {pool.latency * 1000:g} ms, loss {pool.loss:.1%}"
    ways = list(figures)
    for title, kind in (("user event", "event"), ("death of a member", "death"), ("always", "")):
        names = [
            name
            for name in figures[ways[0]]
            if name.startswith(kind) and (kind or not name.startswith(("event", "death")))
        ]
        times = [name for name in names if name.endswith(", s")]
        unit, factor = unit_of(figures[way][name] for name in times for way in ways)
        for some, head, scale in (
            (times, f"{title}, {unit}", factor),
            ([name for name in names if name not in times], f"{title}, counts", 1.0),
        ):
            if some:
                yield ""
                rows = [
                    [
                        name.removesuffix(", s"),
                        *(number(scale * figures[way][name]) for way in ways),
                    ]
                    for name in some
                ]
                yield from markdown_table([head, *ways], rows, numbers=True)
        if kind == "death":  # not in a row, because scripts take every cell for a number
            yield ""
            yield from (f'The deaths under "{way}" are those of a {died[way]}.' for way in ways)


def _both_deaths(expected: Expected) -> Iterable[str]:
    """Yield a table that separates the effect of the kind of death from that of the way."""
    rows = [
        [
            name.replace("death", kind).removesuffix(", s"),
            *(number(outcome.figures[name]) for outcome in ways.values()),
        ]
        for kind, ways in expected.deaths.items()
        for name in COMPARED
    ]
    yield ""
    yield from markdown_table(["both kinds of death, s", *expected.events], rows, numbers=True)
    yield ""
    yield from KINDS_OF_DEATH


def _validate(pool: Pool, options: argparse.Namespace) -> int:
    from simulations.experiments.model.agreement import (  # noqa: PLC0415 - NumPy is an extra
        compare_detection,
        compare_spread,
    )

    seeds = max(options.seeds, LEAST_SEEDS)
    on_progress = Steps().on_progress
    rows: list[Agreement] = []
    for members in VALIDATED:
        ours = replace(pool, members=members)
        ticks = replace(ours, config=ours.config.replace(eager=False))
        rows += compare_spread("event at once", ours, seeds, on_progress=on_progress)
        rows += compare_spread("event at ticks", ticks, seeds, on_progress=on_progress)
        rows += compare_detection("death", ours, seeds, on_progress=on_progress)
    data = {
        "latency_seconds": pool.latency,
        "loss": pool.loss,
        "seeds": seeds,
        "rows": [asdict(row) | {"holds": row.holds} for row in rows],
    }
    lines = list(_agreements(rows, seeds))
    _finish("The model beside the exact simulator", lines, [], data, options)
    return 0 if all(row.holds for row in rows) else 1


def _agreements(rows: Iterable[Agreement], seeds: int) -> Iterable[str]:
    yield f"seconds, medians over {seeds} seeds of the simulator, deviation in brackets"
    yield ""
    head = (
        "experiment",
        "members",
        "share",
        "simulated (deviation)",
        "modelled (deviation)",
        "apart",
    )
    cells = [
        (
            row.what,
            f"{row.members:,}",
            f"{row.share:.0%}",
            f"{row.exact:.5f} ({row.exact_deviation:.5f})",
            f"{row.model:.5f} ({row.model_deviation:.5f})",
            f"{row.model / row.exact - 1:+.0%}" + ("" if row.holds else " TOO FAR"),
        )
        for row in rows
    ]
    yield from markdown_table(head, cells, numbers=True)


def _finish(
    title: str,
    lines: list[str],
    plots: Sequence[Lines],
    data: dict[str, Any],
    options: argparse.Namespace,
) -> None:
    """Print the result, and save a report if ``--out`` was given."""
    if options.out is not None:
        files = [(f"{plot.name}.png", plot) for plot in plots]
        images = [f"\n![{plot.title}]({file})" for file, plot in files if available()]
        Document([f"# {title}", "", *lines, *images], files, data).save(options.out)
    if options.json:
        say_json(data)
    else:
        for line in lines:
            say(line)
