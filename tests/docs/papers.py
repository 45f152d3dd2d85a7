"""The sweeps of the page on published results: their commands, their stored figures, and its tables.

The sweeps take minutes. So `make pictures` runs them and stores their figures, and the tests compare
the page with those, and those with the first seed of today's code.
"""

import json
import shutil
import subprocess
import sys
import tempfile
from dataclasses import asdict
from pathlib import Path
from unittest.mock import patch

from gossip.swim.probe import Prober
from simulations.experiments.scenarios.support.recorder import Recorder
from simulations.plans.protocols import PROTOCOLS
from simulations.reports.tables import markdown_table
from simulations.reports.units import number
from simulations.sweep.summary import summarise
from simulations.world.shared import SharedWorld
from simulations.world.switches import without
from tests.support.internals import start_probing_in_step
from tests.support.pages import ROOT, blocks, commands, page, section

STORED = ROOT / "tests" / "data" / "papers.json"
FIGURE = {
    "swim-load": "packets_per_member_s",
    "swim-detection": "first_suspicion_s",
    "swim-spread": "event_all_s",
    "lifeguard": "healthy_called_failed",
}
"""The figure that the page shows of each plan."""
PLOTTED = ("swim-detection", "swim-spread", "lifeguard")
STATISTICS = ("runs", "never", "median", "low", "high", "mean", "mean_low", "mean_high")
IN_STEP = {"just before": 0.499, "just after": 0.501}
"""The seconds of a crash in a pool whose members all ping at second 0.5."""
GUIDE = section("guide/simulations", "Ask what happens if")
IN_THE_GUIDE = (
    "kill_all_s",
    "event_all_s",
    "first_suspicion_s",
    "packets_per_member_s",
    "bytes_per_member_s",
)
"""The figures of the guide's sweep of our own protocol. The terminal shows all but the last."""

LOST = section("reference/sweeps", "How soon is a lost datacenter noticed?")
OF_THE_LOST = ("wan_kill_all_s", "packets_per_member_s", "bytes_per_member_s")
"""The figures that the terminal shows for the manual's sweep of the WAN pool."""


def command_of(plan):
    """The page's command for a plan, without the words `gossip simulate`."""
    (words,) = commands(f"gossip simulate sweep {plan} ", page("reference/papers"))
    return words[2:]


def prepare_the_guides_sweep(folder):
    """Save the guide's plan in a folder, and return its command without `gossip simulate`."""
    (plan,), (words,) = blocks("toml", GUIDE), commands("gossip simulate", GUIDE)
    path = Path(folder, words[3])
    path.write_text(plan)
    return [words[2], str(path), *words[4:]]


def figures_in(document, figure):
    """Return what is stored of one figure in a sweep's JSON, by the values of each combination."""
    keys = document["columns"][1 : document["columns"].index("seed")]
    figures = {}
    for row in document["summary"]:
        if row["figure"] == figure:
            values = ", ".join(str(row[key]) for key in keys)
            first = next(run for run in document["runs"] if all(run[k] == row[k] for k in keys))
            figures[values] = {name: row[name] for name in STATISTICS}
            figures[values]["first_seed"] = first[figure]
    return figures


def first_suspicion_in_step(crash_at, seed):
    """Seconds from a crash to the first suspicion, if all 32 members probe at the same moments."""
    recorder = Recorder(suspicions=True)
    with (
        patch.object(Prober, "start", start_probing_in_step),
        without(PROTOCOLS["swim"]) as settings,
    ):
        world = SharedWorld(32, seed, watch=recorder, **settings)
        world.run(crash_at)
        crashed = world.now
        world.kill(world.rng.choice(world.running()), machine=True)
        world.run_until(lambda: recorder.suspected, 60.0, every=0.25)
    return recorder.suspected[0].at - crashed


def stored(plan):
    return json.loads(STORED.read_text())[plan]


def estimate(figures, statistic, unit=""):
    """Text such as `2.1 s (1.65 to 2.58)`, as in the terminal."""
    ends = ("low", "high") if statistic == "median" else ("mean_low", "mean_high")
    low, high = (number(figures[end]) for end in ends)
    return f"{number(figures[statistic])}{unit} ({low} to {high})"


def table_of(plan):
    """The plan's table on the page."""
    figures = stored(plan)
    if plan == "lifeguard":
        return "\n".join(_false_positives(figures))
    rows = [["median", *(estimate(one, "median") for one in figures.values())]]
    if plan == "swim-detection":
        rows.append(["mean", *(estimate(one, "mean") for one in figures.values())])
        rows.append(["2 \N{MINUS SIGN} 1/n", *(number(2 - 1 / int(nodes)) for nodes in figures)])
    return "\n".join(markdown_table(["nodes", *figures], rows))


def tables_of_the_guide():
    """The guide's table from the terminal, and its table of bytes."""
    figures = stored("guide")
    *printed, sent = IN_THE_GUIDE
    rates = ["bytes per second", *(estimate(one, "median") for one in figures[sent].values())]
    of_bytes = "\n".join(markdown_table(["nodes", *figures[sent]], [rates]))
    return _terminal_table("nodes", figures, printed), of_bytes


def table_of_the_lost_datacenter():
    return _terminal_table("wan_settings.probe_interval", stored("lost-datacenter"), OF_THE_LOST)


def _terminal_table(key, figures, names):
    rows = [[key, "runs", *names]]
    for value, one in figures[names[0]].items():
        cells = [_as_printed(name, figures[name][value]) for name in names]
        rows.append([value, str(one["runs"]), *cells])
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return "\n".join("  ".join(map(str.ljust, row, widths, strict=True)).rstrip() for row in rows)


def _as_printed(name, figures):
    if name == "event_all_s":
        in_ms = {key: 1000 * figures[key] for key in ("median", "low", "high")}
        return estimate(in_ms, "median", " ms")
    return estimate(figures, "median", "" if name.endswith("_per_member_s") else " s")


def _false_positives(figures):
    by_protocol = {}
    for values, one in figures.items():
        delay, protocol = values.split(", ")
        by_protocol.setdefault(protocol, {})[f"{delay} s"] = one
    of_swim = sum(one["mean"] for one in by_protocol["swim"].values())
    rows = []
    for protocol, by_delay in by_protocol.items():
        share = 100 * sum(one["mean"] for one in by_delay.values()) / of_swim
        estimates = [estimate(one, "mean") for one in by_delay.values()]
        rows.append([f"`{protocol}`", *estimates, f"{share:.1f} %"])
    return markdown_table(["protocol", *by_protocol["swim"], "all three, against `swim`"], rows)


def _take_in_step(crash_at):
    times = [first_suspicion_in_step(crash_at, seed) for seed in range(1, 1001)]
    summary = asdict(summarise(times, times, busy=0))
    return {name: summary[name] for name in STATISTICS} | {"first_seed": times[0]}


def _sweep(command, folder):
    done = subprocess.run(
        [sys.executable, "-m", "simulations", *command, "--json", "--out", folder],
        stdout=subprocess.PIPE,
        check=True,
    )
    return json.loads(done.stdout)


def take_lost_datacenter():
    """Run the manual's sweep of the WAN pool, keep its plot, and return its figures."""
    virtual, _confirming = commands("gossip simulate sweep", LOST)
    with tempfile.TemporaryDirectory() as folder:
        document = _sweep(virtual[2:], folder)
        shutil.copy(Path(folder, "wan_kill_all_s.png"), ROOT / "docs" / "lost-datacenter.png")
    return {figure: figures_in(document, figure) for figure in OF_THE_LOST}


def take_papers():
    """Run the sweeps of the page and the guide, keep plots and figures, and print the tables."""
    figures = {}
    for plan, figure in FIGURE.items():
        with tempfile.TemporaryDirectory() as folder:
            figures[plan] = figures_in(_sweep(command_of(plan), folder), figure)
            if plan in PLOTTED:
                shutil.copy(Path(folder, f"{figure}.png"), ROOT / "docs" / f"{plan}.png")
    figures["in step"] = {when: _take_in_step(at) for when, at in IN_STEP.items()}
    with tempfile.TemporaryDirectory() as folder:
        document = _sweep(prepare_the_guides_sweep(folder), folder)
    figures["guide"] = {figure: figures_in(document, figure) for figure in IN_THE_GUIDE}
    figures["lost-datacenter"] = take_lost_datacenter()
    STORED.write_text(json.dumps(figures, indent=1) + "\n")
    for plan in FIGURE:
        sys.stdout.write(f"\n{table_of(plan)}\n")
    for table in (*tables_of_the_guide(), table_of_the_lost_datacenter()):
        sys.stdout.write(f"\n{table}\n")


if __name__ == "__main__":
    take_papers()
