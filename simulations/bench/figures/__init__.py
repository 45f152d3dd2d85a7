"""Every figure that can be measured, in the order of the report.

A figure must not know how its samples are reported.
"""

from simulations.bench.figures import (
    burst,
    detect,
    event,
    healthy,
    idle,
    join,
    leave,
    mixed,
    outage,
    pause,
    rate,
    restart,
    small,
    stalled,
    start,
    watch,
)
lazy from simulations.bench.figure import Figure

__all__ = ["FIGURES"]

FIGURES: dict[str, Figure] = {
    module.FIGURE.name: module.FIGURE
    for module in (
        start, restart, idle, join, event, rate, watch, burst, leave, detect, pause, mixed, small,
        healthy, stalled,
    )
} | {figure.name: figure for figure in (outage.POWER, outage.BLACKOUT, outage.CUT)}  # fmt: skip
