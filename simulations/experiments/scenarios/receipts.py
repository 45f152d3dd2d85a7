"""Time until a sender has all receipts of an event, and until a large event is everywhere."""

lazy from collections.abc import Sequence

from gossip.events import UserEvent
from gossip.wire.user_event import LARGE_MAX
from simulations.experiments.scenarios.support.recorder import Recorder
from simulations.reports.scenario import (
    Dots,
    Findings,
    Goal,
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
from simulations.world.world import NotReachedError
lazy from simulations.reports.scenario import Case, Measured, Run

__all__ = ["SCENARIO"]

SMALL = 16
LOSS = 0.1
QUIET = 1.0
"""Seconds before the event, and after it for late downloads."""
LIMIT = 60.0
GOALS = {(SMALL, 0.0): 1.0, (SMALL, LOSS): 2.0, (LARGE_MAX, 0.0): 2.0}
"""Seconds until all receipts are in, by payload size and loss."""


def run(case: Case, seed: int) -> Measured:
    """Fire one event in a settled pool, and collect its receipts."""
    nodes, size, recorder = case["nodes"], case["bytes"], Recorder(UserEvent)
    world = SharedWorld(nodes, seed, watch=recorder, weather=Weather(loss=case["loss"]))
    world.run(QUIET)
    sender, fired_at = world.running()[seed % nodes], world.now
    recorder.stream_bytes = 0
    tally = world.deliver(sender, "deploy", bytes(size), LIMIT, large=True)
    took = world.run_until(lambda: tally.done, 2 * LIMIT)
    if not tally.receipts().complete:
        raise NotReachedError(f"the receipts are not complete after {took:.1f} s")
    measured = {
        "delivered, s": max(told.at for told in recorder.told_events) - fired_at,
        "receipts, s": took,
        "questions": sender.node.stats["receipt_questions"] / (nodes - 1),
    }
    if size == LARGE_MAX:
        world.run(QUIET)
        measured["downloads"] = recorder.stream_bytes // size / (nodes - 1)
    return measured


def read(runs: Sequence[Run]) -> Findings:
    """The mean and the slowest run of each case."""
    rows, goals, times = [], [], {}
    for (size, loss), most in GOALS.items():
        if not (some := select(runs, bytes=size, loss=loss)):
            continue
        payload = "1 MiB" if size == LARGE_MAX else f"{size} bytes"
        case = f"{payload} to {some[0].case['nodes']:,} members, {100 * loss:g} % loss"
        typical, slowest = times[case] = (
            mean(some, "receipts, s"),
            max(run.measured["receipts, s"] for run in some),
        )
        rows.append((case, mean(some, "delivered, s"), typical, slowest, mean(some, "questions")))
        text = f"{case}: all receipts are in within {most:g} s"
        goals.append(Goal(text, f"{slowest:.2f} s at worst", slowest <= most))
        if size == LARGE_MAX:
            downloads = max(run.measured["downloads"] for run in some)
            text = f"{case}: each member downloads it once"
            goals.append(Goal(text, f"{downloads:.2f} times at worst", downloads == 1))
    series = {
        label: [pair[column] for pair in times.values()]
        for column, label in enumerate(("mean", "slowest run"))
    }
    return Findings(
        Table(("event", "delivered, s", "receipts, s", "slowest, s", "questions per member"), rows),
        [Dots("times", "How long a sender waits for all receipts", "seconds", list(times), series)],
        goals,
    )


def cases(small: int, large: int) -> list[Case]:
    """A small event to `small` members with and without loss, and a large one to `large`."""
    return [
        *grid(nodes=[small], bytes=[SMALL], loss=[0.0, LOSS]),
        *grid(nodes=[large], bytes=[LARGE_MAX], loss=[0.0]),
    ]


SCENARIO = Scenario(
    name="receipts",
    title="Receipts and large events",
    question="How long does a sender wait until every member has confirmed an event?",
    setup=(
        "Settled pools, profile `lan`, latency 0.25 to 0.75 ms, unlimited bandwidth. Each run "
        "fires one event and collects its receipts."
    ),
    explanation=(
        "The sender asks 2,000 members per second, and asks again in rounds until each has "
        "confirmed. A large event travels only in pulls: each member that gets it announces it to "
        "a few others, four times in a second."
    ),
    sizes={
        Size.TINY: Plan(cases(40, 10)),
        Size.QUICK: Plan(cases(1000, 100)),
        Size.FULL: Plan(cases(1000, 100), 10),
    },
    run=run,
    read=read,
)
