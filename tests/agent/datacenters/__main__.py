"""``python -m tests.agent.datacenters [-seeds N | -seed N]``: search two or three sites.

People fire events and rotate keys in virtual time, while servers and links fail. The exit status is
1 if an answer or an alarm differs from what happened.
"""

import sys
from collections import Counter
from dataclasses import replace
lazy from collections.abc import Sequence

from tests.agent.datacenters.stage import play
from tests.agent.datacenters.story import FEATURES, Step, Story, draw
from tests.agent.search import (
    Outcome,
    Search,
    add_features,
    new_parser,
    parse,
    print_situations,
)


class _Datacenters(Search[Story, Step, Counter[str]]):
    def draw(self, seed: int) -> Story:
        return draw(seed, self.options.features)

    def play(self, story: Story) -> Outcome[Counter[str]]:
        stage = play(story)
        told = [(one.at, f"  chat: {one}: {one.text}") for one in stage.fleet.inbox]
        actions = sorted(stage.fleet.record.actions + told, key=lambda action: action[0])
        return Outcome(stage.judge.violations, [(0.0, repr(story)), *actions], stage.covered)

    def steps(self, story: Story) -> Sequence[Step]:
        return story.steps

    def with_steps(self, story: Story, steps: tuple[Step, ...]) -> Story:
        return replace(story, steps=steps)

    def summarize(self, facts: Sequence[Counter[str]]) -> None:
        print_situations(sorted(set().union(*facts)), facts)


def main(argv: Sequence[str] | None = None) -> int:
    """Run the command; returns its exit status."""
    parser = new_parser("tests.agent.datacenters", __doc__)
    add_features(parser, FEATURES)
    return _Datacenters(parse(parser, argv)).run()


if __name__ == "__main__":
    sys.exit(main())
