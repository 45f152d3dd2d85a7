"""The driver of the fleet searches: their common flags, the seeds, the summary and shrinking.

It must not know what a story is about.
"""

import argparse
import sys
from abc import ABC, abstractmethod
from collections import Counter
from dataclasses import dataclass
lazy from collections.abc import Iterable, Sequence

from simulations.local.workers import in_processes
from simulations.plans.shrink import Shortening

__all__ = ["Outcome", "Search", "add_features", "new_parser", "parse", "print_situations"]


@dataclass(frozen=True)
class Outcome[Facts]:
    """What one story gave. It can be pickled, to leave a worker process.

    Attributes:
        violations: each begins with the name of its rule.
        actions: what happened, with its virtual time. ``-seed`` prints them.
        facts: what the summary needs.
        counted: violations that only `Search.judge_together` can hold against a run.
    """

    violations: Sequence[str]
    actions: Sequence[tuple[float, str]]
    facts: Facts
    counted: Sequence[str] = ()

    @property
    def rules(self) -> list[str]:
        """The broken rules, in the order of their first violations."""
        return list(dict.fromkeys(one.split()[0] for one in self.violations))


def new_parser(program: str, description: str | None) -> argparse.ArgumentParser:
    """Return a parser with the flags that every search has."""
    parser = argparse.ArgumentParser(prog=program, description=description)
    which = parser.add_mutually_exclusive_group()
    which.add_argument("-seeds", type=int, default=40, metavar="N", help="how many (default 40)")
    which.add_argument("-seed", type=int, nargs="+", metavar="N", help="print these seeds' stories")
    parser.add_argument("-first", type=int, default=1, metavar="N", help="of -seeds (default 1)")
    parser.add_argument("-shrink", action="store_true", help="shrink the first story that fails")
    parser.add_argument("-jobs", type=int, default=1, metavar="N", help="processes (default 1)")
    return parser


def add_features(parser: argparse.ArgumentParser, features: Sequence[str]) -> None:
    """Add the flag ``-with``, whose values go to ``options.features``."""
    parser.add_argument(
        "-with",
        action="append",
        default=[],
        choices=features,
        dest="features",
        metavar="FEATURE",
        help="add this to every seed; repeatable. One of: %(choices)s",
    )


def parse(parser: argparse.ArgumentParser, argv: Sequence[str] | None) -> argparse.Namespace:
    """Parse a command line, and exit with status 2 if a common flag is out of range."""
    options = parser.parse_args(argv)
    if min(options.seeds, options.jobs) < 1:
        parser.error("-seeds and -jobs must be at least 1")
    return options


def print_situations(situations: Sequence[str], counts: Iterable[Counter[str]]) -> None:
    """Print how often each situation arose in all stories together."""
    total = sum(counts, Counter[str]())
    width = max(map(len, situations))
    for situation in situations:
        print(f"{situation:{width}}{total[situation] or 'never':>7}")


class Search[Story, Step, Facts](ABC):
    """One run of a search's command. A subclass says how to draw, play and sum up its stories."""

    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options

    @abstractmethod
    def draw(self, seed: int) -> Story:
        """Return the story of a seed, the same in every process."""

    @abstractmethod
    def play(self, story: Story) -> Outcome[Facts]:
        """Play and judge a story."""

    @abstractmethod
    def steps(self, story: Story) -> Sequence[Step]:
        """Return the parts of a story that shrinking may remove."""

    @abstractmethod
    def with_steps(self, story: Story, steps: tuple[Step, ...]) -> Story:
        """Return the story with only these steps."""

    @abstractmethod
    def summarize(self, facts: Sequence[Facts]) -> None:
        """Print what the stories of ``-seeds`` have exercised."""

    def judge_together(self, _facts: Sequence[Facts], /) -> bool:
        """Print and return whether the stories keep the rules that are about rates."""
        return True

    def title(self, seed: int) -> str:
        """Return the name of a seed in the output."""
        return f"seed {seed}"

    def run(self) -> int:
        """Try every seed, and return the exit status: 1 if a rule was broken."""
        first = self.options.first
        seeds = self.options.seed or range(first, first + self.options.seeds)
        outcomes: dict[int, Outcome[Facts]] = {}
        for seed, outcome in in_processes(self.try_seed, seeds, self.options.jobs):
            outcomes[seed] = outcome
            self._print_outcome(seed, outcome, progress=f"[{len(outcomes)}/{len(seeds)}]")
        facts = [outcomes[seed].facts for seed in seeds]
        if not self.options.seed:
            self.summarize(facts)
        keeps_rates = self.judge_together(facts)
        wrong = [seed for seed in seeds if outcomes[seed].violations]
        print(f"{len(seeds) - len(wrong)} of {len(seeds)} seeds are right", flush=True)
        if wrong and self.options.shrink:
            self._shrink(self.draw(wrong[0]), outcomes[wrong[0]].rules[0])
        return 1 if wrong or not keeps_rates else 0

    def try_seed(self, seed: int) -> Outcome[Facts]:
        """Play the story of a seed. With ``-jobs``, a worker process calls this."""
        return self.play(self.draw(seed))

    def _print_outcome(self, seed: int, outcome: Outcome[Facts], progress: str) -> None:
        title = self.title(seed)
        if self.options.seed:
            print(title)
            for at, text in outcome.actions:
                print(f"{at:8.2f}  {text}")
        else:
            verdict = f"WRONG {' '.join(outcome.rules)}" if outcome.rules else "right"
            print(f"{progress} {title}: {verdict}", file=sys.stderr)
        # Later violations mostly follow from the first.
        for violation in outcome.violations[: None if self.options.seed else 1]:
            print(f"WRONG  {title}: {violation}", flush=True)
        for violation in outcome.counted:
            print(f"COUNT  {title}: {violation}", flush=True)

    def _shrink(self, story: Story, rule: str) -> None:
        """Print the story with only the steps that it takes to break a rule."""
        search = Shortening(self.steps(story))
        for steps in search:
            search.report(same_failure=rule in self.play(self.with_steps(story, steps)).rules)
        print(search.summary("step"), self.with_steps(story, search.items), sep="\n")
