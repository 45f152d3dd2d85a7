"""Every figure that can be measured, in the order of the report.

A figure must not know how its samples are reported.
"""

from simulations.bench.figures import burst, detect, event, idle, join, outage, stalled, start
lazy from simulations.bench.figure import Figure

__all__ = ["FIGURES"]

FIGURES: dict[str, Figure] = {
    figure.name: figure
    for figure in (
        start.FIGURE,
        idle.FIGURE,
        join.FIGURE,
        event.FIGURE,
        burst.FIGURE,
        detect.FIGURE,
        stalled.FIGURE,
        outage.POWER,
        outage.BLACKOUT,
        outage.CUT,
    )
}
