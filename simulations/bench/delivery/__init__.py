"""The figures of `simulations.bench.events`, with goals relative to the previous release.

A figure must not know how its samples are reported.
"""

from simulations.bench.delivery import confirmed, cost, speed
lazy from simulations.bench.figure import Figure

__all__ = ["LOG_SIZE", "MISSED", "figures"]

MISSED = 10_000
LOG_SIZE = 4 << 20
"""A quarter of the agent's default, which takes over a minute per system to fill ten times.

With less, the agent's other buffers are still filling after twice this size.
"""


def figures(missed: int = MISSED, log_size: int = LOG_SIZE) -> dict[str, Figure]:
    """Return the figures by name, in the order of the report."""
    every = (
        speed.SPREAD,
        speed.loss_of("loss10", 10),
        speed.loss_of("loss", 30),
        speed.return_after(missed),
        confirmed.RECEIPTS,
        confirmed.LARGE,
        cost.START,
        cost.IDLE,
        cost.AGED,
        cost.LONE,
        cost.FIRE,
        cost.WATCH,
        cost.memory_with(log_size),
    )
    return {figure.name: figure for figure in every}
