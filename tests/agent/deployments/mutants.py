"""Realistic one-line bugs, each with a seed of CI whose drawn story catches it.

The bugs of `planted` have stories written for them, so they test the rules. These test the drawing.
After a change to `draw` or `troubles`, ``python -m tests.agent.deployments.mutants``
finds new seeds.
"""

import inspect
import sys
import textwrap
from contextlib import contextmanager
from dataclasses import dataclass
from pkgutil import resolve_name
from typing import Any
lazy from collections.abc import Iterator

from tests.agent.deployments.draw import SEARCH_SEEDS, draw
from tests.agent.deployments.story import play

__all__ = ["MUTANTS", "Mutant"]


@dataclass(frozen=True)
class Mutant:
    """A function of the product, or of its stand-in, in which the text `right` is replaced by `wrong`."""

    name: str
    function: str
    right: str
    wrong: str
    seed: int

    @contextmanager
    def planted(self) -> Iterator[None]:
        """Replace the function's code, so that the bug also reaches those that have imported it."""
        function = resolve_name(self.function)
        source = textwrap.dedent(inspect.getsource(function))
        if source.count(self.right) != 1:
            raise LookupError(f"{self.function} must contain {self.right!r} exactly once")
        defined: dict[str, Any] = {}
        exec(source.replace(self.right, self.wrong), function.__globals__, defined)  # noqa: S102 - our own source
        original = function.__code__
        function.__code__ = defined[function.__name__].__code__
        try:
            yield
        finally:
            function.__code__ = original

    def violations(self, seed: int) -> list[str]:
        """Play the story of a seed with the bug."""
        with self.planted():
            return play(draw(seed)).violations


_ROLLOUT = "agent.commands.rollout"
_BATCHES = f"{_ROLLOUT}.batches:Batches"

MUTANTS = (
    Mutant(
        "one failure more than -max-failures", f"{_BATCHES}._stop_if_too_many",
        "> self._options.max_failures", "> self._options.max_failures + 1", seed=1,
    ),
    Mutant(
        "a rollout with a failed member is retained", f"{_BATCHES}._go_through",
        "states & BAD or ", "", seed=7,
    ),
    Mutant(
        "a resume drops -healthy", f"{_ROLLOUT}.options:resumed",
        "options._replace(healthy=stored.healthy)", "options", seed=21,
    ),
    Mutant(
        "an interrupted run counts as handled", "gossip.handlers.run_table:RunTable.end_open_runs",
        "state=ReceiptState.FAILED", "state=ReceiptState.HANDLED", seed=3,
    ),
    Mutant(
        "the gate needs no result from the end of its period", "agent.local.report:_with_evidence",
        "good_at >= period_ends_at", "good_at >= handler_ended_at", seed=5,
    ),
    Mutant(
        "away members never get the event", f"{_BATCHES}._address_away",
        "send(self._away,", "send([],", seed=7,
    ),
    Mutant(
        "a member that leaves in its turn is excused", f"{_ROLLOUT}.turn:Turn.__init__",
        "must_return=True", "must_return=False", seed=5,
    ),
    Mutant(
        "machines that join get no turn", f"{_BATCHES}._find_latecomers",
        "for batch in plan.batches", "for batch in ()", seed=9,
    ),
    Mutant(
        "dead members never get the event", f"{_BATCHES}._address_away",
        "send(self._dead,", "send([],", seed=21,
    ),
    Mutant(
        "a dead member gets its event at once", f"{_BATCHES}._send",
        "observed.status == MemberStatus.FAILED", "False", seed=9,
    ),
    Mutant(
        "earlier batches are not looked at before the end", f"{_BATCHES}._look_ahead",
        "yield from self._recheck.run(of_all=not names)",
        "(yield from self._recheck.run(of_all=False)) if names else []", seed=7,
    ),
    Mutant(
        "a recovery need not last", "agent.deploy.observer:Observer._relapse",
        "report.healthy_for >= period", "True", seed=51,
    ),
    Mutant(
        "a check that is removed while critical is excused", "agent.local.report:_with_losses",
        "if failed:", "if False:", seed=3,
    ),
    Mutant(
        "a member without a check causes no warning", "agent.local.report:add_local_state",
        "any(check.runner for check in checks)", "True", seed=41,
    ),
    Mutant(
        "a resume drops -retain", f"{_ROLLOUT}.options:resumed",
        "options._replace(retains=stored.retains)", "options", seed=41,
    ),
    Mutant(
        "-expect ignores critical checks", "agent.deploy.expectation:_judge",
        "problem or answer.critical", "problem", seed=3,
    ),
    Mutant(
        "-expect accepts a failed run", "agent.deploy.expectation:_judge",
        "state == ReceiptState.HANDLED and ", "", seed=1,
    ),
    Mutant(
        "a unit check only asks whether it is active", "tests.agent.deployments.units:is_critical",
        " or has_just_crashed", "", seed=2,
    ),
    Mutant(
        "an application that has vanished is healthy", "agent.local.report:_with_losses",
        "for one in gone if one.check_id]", "for one in ()]", seed=1,
    ),
    Mutant(
        "a restart forgets a lost check", "agent.local.stored_losses:StoredLosses._take",
        "self._record = record", "pass", seed=12,
    ),
    Mutant(
        "a repeated job goes past its earlier failures", f"{_BATCHES}._await_earlier_turns",
        "self._judge_earlier(names)", "pass", seed=44,
    ),
    Mutant(
        "a restart forgets the changes of gossip tags", "agent.pools.tag_changes:TagChanges.load",
        "self._changes[name] = value", "pass", seed=8,
    ),
    Mutant(
        "-retry-failed does not retain", f"{_ROLLOUT}.machine:RolloutMachine._find_failed",
        "if self._only_retries:", "if True:", seed=44,
    ),
)  # fmt: skip


def _new_violations(mutant: Mutant, seed: int) -> list[str]:
    """A seed that also fails without the bug shows nothing."""
    violations = mutant.violations(seed)
    return violations if violations and not play(draw(seed)).violations else []


def main() -> int:
    """Print a seed that catches each mutant, trying the recorded one first."""
    status = 0
    for mutant in MUTANTS:
        seeds = (mutant.seed, *range(1, SEARCH_SEEDS + 1))
        catches = (f"seed {seed}: {one}" for seed in seeds for one in _new_violations(mutant, seed))
        catch = next(catches, None)
        status |= catch is None
        print(f"{mutant.name}: {catch or 'NOT CAUGHT'}", flush=True)
    return status


if __name__ == "__main__":
    sys.exit(main())
