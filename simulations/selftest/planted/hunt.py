"""Run experiments with a planted bug until its checker reports a violation."""

from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
lazy from collections.abc import Callable, Iterator

from simulations.campaign.campaign import run_plan
lazy from simulations.plans.plan import Plan

__all__ = ["MAX_SEEDS", "Planted", "hunt", "planted"]

MAX_SEEDS = 200


@dataclass(frozen=True)
class Planted:
    """One planted bug.

    Attributes:
        name: a description of the bug.
        caught_by: the invariant whose checker must catch it.
        plant: patches the core until the stack is closed.
        plan: the faults that expose the bug.
        run: an experiment to use instead of the plan. Returns the violations.
    """

    name: str
    caught_by: str
    plant: Callable[[ExitStack], None]
    plan: Plan
    run: Callable[[int], list[str]] | None = None


def hunt(bug: Planted, *, seeds: int = MAX_SEEDS) -> tuple[int, str]:
    """Look for a bug with one seed after another.

    Returns:
        How many seeds it took and the violation; (0, "") when none of them shows it.
    """
    for seed in range(1, seeds + 1):
        with planted(bug):
            violations = bug.run(seed) if bug.run else run_plan(bug.plan, seed).violations
        for violation in violations:
            if violation.split()[0] == bug.caught_by:
                return seed, violation
    return 0, ""


@contextmanager
def planted(bug: Planted) -> Iterator[None]:
    """Plant the bug for the duration of the block."""
    with ExitStack() as stack:
        bug.plant(stack)
        yield
