"""``python -m tests.agent.deployments [-seeds N | -seed N]``: search the life of a fleet.

People deploy to real agents in virtual time, while machines fail. The exit status is 1 if a handler
ran where it should not, or a command said something other than what the handlers and checks did.
"""

import sys
from collections import Counter
from dataclasses import replace
lazy from collections.abc import Sequence

from tests.agent.deployments.draw import FEATURES, draw
from tests.agent.deployments.situations import GRACE_SITUATIONS, SITUATIONS, situations_of
from tests.agent.deployments.story import Step, Story, play
from tests.agent.search import (
    Outcome,
    Search,
    add_features,
    new_parser,
    parse,
    print_situations,
)


class _Deployments(Search[Story, Step, Counter[str]]):
    def draw(self, seed: int) -> Story:
        return draw(seed, self.options.features)

    def play(self, story: Story) -> Outcome[Counter[str]]:
        stage = play(story)
        return Outcome(stage.violations, stage.fleet.record.actions, situations_of(stage))

    def steps(self, story: Story) -> Sequence[Step]:
        return story.steps

    def with_steps(self, story: Story, steps: tuple[Step, ...]) -> Story:
        return replace(story, steps=steps)

    def summarize(self, facts: Sequence[Counter[str]]) -> None:
        further = GRACE_SITUATIONS if "graces" in self.options.features else ()
        print_situations((*SITUATIONS, *further), facts)


def main(argv: Sequence[str] | None = None) -> int:
    """Run the command; returns its exit status."""
    parser = new_parser("tests.agent.deployments", __doc__)
    add_features(parser, FEATURES)
    return _Deployments(parse(parser, argv)).run()


if __name__ == "__main__":
    sys.exit(main())
