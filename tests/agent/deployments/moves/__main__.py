"""``python -m tests.agent.deployments.moves [-seeds N | -seed N]``: search the lives of two pools.

People copy disks, rename and move machines, and change keys. The exit status is 1 if an event ran
in the wrong pool, was lost or was undone in silence, or if ordinary life needed a command.
"""

import sys
from collections import Counter
from dataclasses import replace
lazy from collections.abc import Sequence

from tests.agent.deployments.moves.draw import CHANGES, changes_of, draw
from tests.agent.deployments.moves.situations import SITUATIONS
from tests.agent.deployments.moves.steps import Step
from tests.agent.deployments.moves.story import Story, play
from tests.agent.search import Outcome, Search, new_parser, parse, print_situations


class _Moves(Search[Story, Step, Counter[str]]):
    def draw(self, seed: int) -> Story:
        return draw(seed, self._changes(seed))

    def play(self, story: Story) -> Outcome[Counter[str]]:
        site = play(story)
        setting = 0.0, f"border={story.border} has_one_seed={story.has_one_seed}"
        return Outcome(site.violations, [setting, *site.fleet.record.actions], site.covered)

    def steps(self, story: Story) -> Sequence[Step]:
        return story.steps

    def with_steps(self, story: Story, steps: tuple[Step, ...]) -> Story:
        return replace(story, steps=steps)

    def summarize(self, facts: Sequence[Counter[str]]) -> None:
        print_situations(SITUATIONS, facts)

    def title(self, seed: int) -> str:
        return f"seed {seed} ({', '.join(self._changes(seed))})"

    def _changes(self, seed: int) -> Sequence[str]:
        return self.options.changes or changes_of(seed)


def main(argv: Sequence[str] | None = None) -> int:
    """Run the command; returns its exit status."""
    parser = new_parser("tests.agent.deployments.moves", __doc__)
    parser.add_argument(
        "-with",
        action="append",
        choices=CHANGES,
        dest="changes",
        metavar="CHANGE",
        help="make this change instead of the seed's own; repeatable. One of: %(choices)s",
    )
    return _Moves(parse(parser, argv)).run()


if __name__ == "__main__":
    sys.exit(main())
