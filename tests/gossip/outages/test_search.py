"""The search's seeds, the corners that they seldom draw, and its own guards."""

import pytest

from simulations.world.switches import Component, without
from tests.gossip.outages.draw import RESTARTS, SIZES, Story, draw
from tests.gossip.outages.operations import OPERATIONS
from tests.gossip.outages.play import play
from tests.support.effort import sample

pytestmark = pytest.mark.slow

SEEDS = range(sample(50, nightly=100))

STORIES = {
    "a third of twelve, which few probes show": Story(12, 4, "tags", delay=1.0, seed=3, age=3.0),
    "pulls that wait for the dead": Story(200, 160, "stream", seed=3, age=1.0),
    "too few survivors for a search of 64": Story(200, 196, "event", age=1.0),
    "a query for survivors that its sender has not met": Story(200, 180, "query", 3.0, age=1.0),
    "a restart without files in a young pool": Story(
        12, 5, "event", age=3.0, restart="after", joins_after=3.0
    ),
}


@pytest.mark.search(seed=range(5))
@pytest.mark.parametrize("seed", SEEDS)
def test_each_survivor_has_the_news_in_time_and_once(seed):
    assert play(draw(seed)).faults == [], draw(seed)


@pytest.mark.parametrize("name", STORIES)
def test_a_story_that_needs_one_part_of_the_mechanism(name):
    assert play(STORIES[name]).faults == []


@pytest.mark.parametrize("operation", OPERATIONS)
def test_each_operation_is_late_without_the_mechanism(operation):
    size = 200 if operation == "leave" else 30  # a farewell goes directly to 64 members
    stories = (Story(size, size * 9 // 10, operation, seed=seed, age=3.0) for seed in range(10))

    with without({Component.SURVIVORS}):
        assert any(fault.startswith("late") for one in stories for fault in play(one).faults)


def test_the_seeds_draw_each_size_operation_and_restart():
    stories = [draw(seed) for seed in SEEDS]

    assert {story.size for story in stories} == set(SIZES)
    assert {story.operation for story in stories} == set(OPERATIONS)
    assert {story.restart for story in stories} == set(RESTARTS)
    assert {bool(story.serf) for story in stories} == {True, False}
