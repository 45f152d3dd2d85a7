"""When each step of a plan ends. See "Actions" in ``plans.md``."""

from math import inf

from tests.simulations.witness.history import INSTANT

LASTING = {
    "cut", "delay", "disk_full", "duplicate", "loss", "partition", "pause", "poison", "reorder",
    "seed_name", "slow",
}  # fmt: skip


def end_of(history, number):
    """A fault lasts for its ``seconds`` or until a heal. A new process also ends a pause."""
    step = history.plan["steps"][number]
    if step["do"] not in LASTING:
        return step["at"]
    ends = [at for at in history.heals if at > step["at"]]
    ends.append(step["at"] + step.get("seconds", inf))
    if step["do"] == "pause":
        ends.append(history.next_start(step["nodes"], step["at"] + INSTANT))
    return min(ends)
