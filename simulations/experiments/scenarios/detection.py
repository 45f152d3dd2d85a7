"""Detection time and false accusations as a function of packet loss."""

lazy from collections.abc import Iterator, Sequence

from gossip.config import Config
from gossip.events import MemberFailed
from gossip.swim.suspicion import suspicion_bounds
from simulations.experiments.scenarios.support.recorder import Recorder
from simulations.experiments.scenarios.support.theory import FIRST_DETECTION_PERIODS, probe_failure
from simulations.reports.scenario import (
    Curve,
    Findings,
    Goal,
    Lines,
    Plan,
    Scenario,
    Size,
    Table,
    grid,
    mean,
    select,
)
from simulations.world.network import Weather
from simulations.world.shared import SharedWorld
lazy from simulations.experiments.scenarios.support.recorder import Told
lazy from simulations.reports.scenario import Case, Measured, Run
lazy from simulations.world.host import Host

__all__ = ["SCENARIO"]

LIMIT = 300.0
QUIET = 10.0
"""Seconds to let the pool settle before the first death and after the last."""
CONFIG = Config.lan("x")
PERIOD = CONFIG.probe_interval
FIRST_SUSPICION = (FIRST_DETECTION_PERIODS + 1) * PERIOD
"""An upper bound of the mean seconds from a death to the first suspicion, in theory."""
FALLBACK = {True: "with pings over TCP", False: "UDP only"}


def run(case: Case, seed: int) -> Measured:
    """Let machines die one after the other, then count accusations of the living."""
    deaths = case["deaths"]
    recorder = Recorder(MemberFailed, suspicions=True)
    world = SharedWorld(
        case["nodes"],
        seed,
        watch=recorder,
        weather=Weather(loss=case["loss"]),
        tcp_ping=case["tcp"],
    )
    world.run(QUIET)
    times = [die(world, recorder, victim) for victim in list(world.hosts.values())[:deaths]]
    first_suspect, first_failed, everywhere = (
        sum(column) / deaths for column in zip(*times, strict=True)
    )
    world.run(QUIET)  # probes of the last victim may be in flight
    recorder.forget()
    for host in world.running():
        host.node.stats.clear()
    watched = case["watch"]
    world.run(watched)
    running = world.running()
    alive = {host.name for host in running}
    false = sum(told.subject in alive for told in recorder.told_events)
    hours = watched * len(running) / 3600
    return {
        "first suspicion, s": first_suspect,
        "first failed, s": first_failed,
        "failed everywhere, s": everywhere,
        "failed probes per node and period": sum(h.node.stats["probes_failed"] for h in running)
        / (len(running) * watched / PERIOD),
        "false positives per node hour": false / hours,
        "node hours": hours,
    }


def die(world: SharedWorld, recorder: Recorder, victim: Host) -> tuple[float, float, float]:
    """Kill a machine. Return the seconds to first suspicion, first and last failure report."""
    world.run(world.rng.random() * PERIOD)
    recorder.forget()
    start, name = world.now, victim.name
    world.kill(victim, machine=True)
    others = len(world.running())

    def failed() -> list[Told]:
        return [told for told in recorder.told_events if told.subject == name]

    world.run_until(lambda: len({told.observer for told in failed()}) == others, LIMIT, every=0.05)
    # At high loss it may have been suspect already.
    suspected = min((s.at for s in recorder.suspected if s.subject == name), default=start)
    failed_at = [told.at for told in failed()]
    return suspected - start, min(failed_at) - start, max(failed_at) - start


def read(runs: Sequence[Run]) -> Findings:
    """Detection times and accusations against loss."""
    losses = sorted({run.case["loss"] for run in runs})
    return Findings(
        _table(runs, losses), _plots(runs, losses), _goals(runs), list(conclusions(runs, losses))
    )


def _table(runs: Sequence[Run], losses: Sequence[float]) -> Table:
    times = ("first suspicion, s", "first failed, s", "failed everywhere, s")
    head = (
        "loss, %",
        "probes",
        *times,
        "failed probes of healthy members, share",
        "share in theory, UDP only",
        "false positives per node hour",
    )
    rows: list[Sequence[str | float]] = [
        (
            f"{100 * loss:g}",
            label,
            *(mean(some, name) for name in times),
            mean(some, "failed probes per node and period"),
            probe_failure(loss, CONFIG.indirect_checks),
            mean(some, "false positives per node hour"),
        )
        for tcp, label in FALLBACK.items()
        for loss in losses
        if (some := select(runs, loss=loss, tcp=tcp))
    ]
    return Table(head, rows)


def _plots(runs: Sequence[Run], losses: Sequence[float]) -> list[Lines]:
    def of(name: str, *, tcp: bool) -> list[tuple[float, float]]:
        return [(100 * loss, mean(select(runs, loss=loss, tcp=tcp), name)) for loss in losses]

    nodes = runs[0].case["nodes"]
    shortest = suspicion_bounds(CONFIG, nodes)[1]
    flat = [(100 * losses[0], FIRST_SUSPICION), (100 * losses[-1], FIRST_SUSPICION)]
    latest = [(x, y + shortest) for x, y in flat]
    detect, accuse = [], []
    for tcp, label in FALLBACK.items():
        detect.append(Curve(f"first suspicion, {label}", of("first suspicion, s", tcp=tcp)))
        detect.append(Curve(f"failed everywhere, {label}", of("failed everywhere, s", tcp=tcp)))
        accuse.append(
            Curve(f"failed probes, {label}", of("failed probes per node and period", tcp=tcp))
        )
    chance = [(100 * loss, probe_failure(loss, CONFIG.indirect_checks)) for loss in losses if loss]
    times = Lines(
        "times",
        f"How soon a dead machine is noticed in a pool of {nodes}, by packet loss",
        "packet loss, %",
        "seconds since its death",
        [
            *detect,
            Curve("theory: first suspicion, e/(e-1) + 1 periods", flat, theory=True),
            Curve("... and the shortest suspicion timeout", latest, theory=True),
        ],
    )
    accusations = Lines(
        "accusations",
        f"How many probes of healthy members fail in a pool of {nodes}, by packet loss",
        "packet loss, %",
        "share of all probes",
        [*accuse, Curve("theory, UDP only", chance, theory=True)],
        log_y=True,
    )
    return [times, accusations]


def _goals(runs: Sequence[Run]) -> list[Goal]:
    none = mean(select(runs, loss=0.0, tcp=True), "first suspicion, s")
    clean = [run for run in runs if run.case["loss"] == 0]
    lossy = [run for run in runs if run.case["loss"] <= 0.2 and run.case["tcp"]]
    most = max(run.case["loss"] for run in lossy)
    false = sum(
        r.measured["false positives per node hour"] * r.measured["node hours"] for r in lossy
    )
    failed_probes = sum(mean([r], "failed probes per node and period") for r in clean)
    hours = sum(r.measured["node hours"] for r in lossy)
    return [
        Goal(
            "without loss, the first suspicion comes within e/(e-1) + 1 periods on average",
            f"{none:.2f} s, theory at most {FIRST_SUSPICION:.2f} s",
            none <= FIRST_SUSPICION,
        ),
        Goal(
            "without loss, nobody is accused",
            f"{failed_probes:.0f} failed probes",
            all(r.measured["failed probes per node and period"] == 0 for r in clean),
        ),
        Goal(
            f"with up to {100 * most:g} % loss, no healthy member is declared dead",
            f"{false:.0f} in {hours:.3g} node hours",
            false == 0,
        ),
    ]


def conclusions(runs: Sequence[Run], losses: Sequence[float]) -> Iterator[str]:
    """Compare the highest loss with the lowest, and TCP fallback with UDP alone."""
    low, high = losses[0], losses[-1]
    for tcp, label in FALLBACK.items():
        least, most = (
            mean(select(runs, loss=loss, tcp=tcp), "failed everywhere, s") for loss in (low, high)
        )
        if low < high and select(runs, tcp=tcp):
            yield (
                f"{label[0].upper()}{label[1:]}, a death was known everywhere after {most:.1f} s "
                f"at {100 * high:g} % loss, and after {least:.1f} s at {100 * low:g} %."
            )
    with_tcp, without = (
        mean(select(runs, loss=high, tcp=tcp), "failed probes per node and period")
        for tcp in FALLBACK
    )
    if with_tcp < without:
        yield (
            f"At {100 * high:g} % loss {100 * with_tcp:.3g} % of the probes of healthy members "
            f"failed with pings over TCP, and {100 * without:.3g} % without."
        )


SCENARIO = Scenario(
    name="detection",
    title="Deaths and false accusations under packet loss",
    question=(
        "How soon is a dead machine suspected, then failed everywhere, and who else is accused?"
    ),
    setup=(
        f"Settled pools, profile `lan`: a probe every {PERIOD:g} s. Some machines go "
        "silent one after the other. Then the rest is watched. Loss hits every packet alike, both "
        "ways; lost segments of TCP come later. Memberlist's fallback ping over TCP is on or off."
    ),
    explanation=(
        "SWIM expects the first failed probe of a dead member to end after e/(e-1) = 1.58 periods. "
        "That counts whole periods of a pool in step, each member choosing at random; a death just "
        "after the pings of a period costs one period more. "
        "Here members probe at phases of their own, and each goes round all "
        "others instead of choosing at random, so the first ping is expected after about one "
        "period. From the first suspicion on, time is a matter of confirmations: a second and a "
        "third accuser cut the suspicion from its longest to its shortest length, and loss delays "
        "those. Without TCP the share of failed probes should follow (1 - p²)(1 - p⁴)³, p being "
        "the chance that a packet passes; but a node whose probes fail doubts itself and probes "
        "more slowly, which is counted here per period. "
        "A ping over TCP has half a second for several segments, and each "
        "lost one comes 0.2 s later or more. "
        "A suspicion is not yet a false positive: the accused hears of it and refutes."
    ),
    sizes={
        Size.TINY: Plan(grid(nodes=[12], deaths=[2], watch=[10], loss=[0.0, 0.3], tcp=[True])),
        Size.QUICK: Plan(
            grid(
                nodes=[32],
                deaths=[8],
                watch=[60],
                loss=[0.5, 0.3, 0.2, 0.1, 0.0],
                tcp=[True, False],
            )
        ),
        Size.FULL: Plan(
            grid(
                nodes=[64],
                deaths=[8],
                watch=[600],
                loss=[0.5, 0.4, 0.3, 0.2, 0.1, 0.05, 0.02, 0.0],
                tcp=[True, False],
            ),
            10,
        ),
    },
    run=run,
    read=read,
)
