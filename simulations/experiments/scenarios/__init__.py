"""The experiments in the simulator, one per module.

They must not know real processes or the command line.
"""

from simulations.experiments.scenarios import (
    adversaries,
    copies,
    crashes,
    detection,
    joins,
    lifeguard,
    load,
    partition,
    receipts,
    rolling,
    spread,
    storm,
    wan,
)

__all__ = ["SCENARIOS"]

SCENARIOS = {
    module.SCENARIO.name: module.SCENARIO
    for module in (
        spread, joins, detection, crashes, adversaries, lifeguard, load, partition, storm, rolling,
        wan, receipts, copies,
    )
}  # fmt: skip
"""By name, in the order of reports."""
