"""Every short history of three members ends as `truth.py` says. See "Short histories" in RULES.md."""

from datetime import UTC, datetime
from random import Random

import pytest

from tests.gossip.histories.pool import QUICK, SLOW, Setting
from tests.gossip.histories.search import check, histories, random_walk
from tests.gossip.histories.truth import Excuse
from tests.support.effort import IS_NIGHTLY
from tests.support.pages import section

LEFT_OUT_WHEN_SLOW = ("restart", "new", "prune", "pause")
WALKS, WALK_LENGTH = 25, 9
both_starts = pytest.mark.parametrize("has_past", [False, True], ids=["no past", "past"])


def parts(length, without=()):
    """Give each beginning of up to `length` steps a test, so that the workers share a search."""
    return pytest.mark.parametrize("start", list(histories(length, without)), ids=", ".join)


def part(start, length, depth, without=()):
    return histories(depth, without, start) if len(start) == length else [start]


def test_two_quick_steps(tally):
    tally("histories of 2 quick steps", check(histories(2), Setting(QUICK)))


@pytest.mark.slow
@both_starts
@parts(1)
def test_three_quick_steps(start, has_past, tally):
    tally("histories of 3 quick steps", check(part(start, 1, 3), Setting(QUICK, has_past)))


@pytest.mark.slow
@parts(2, LEFT_OUT_WHEN_SLOW)
def test_four_slow_steps(start, tally):
    many = part(start, 2, 4, LEFT_OUT_WHEN_SLOW)
    tally("histories of 4 slow steps", check(many, Setting(SLOW, has_past=True)))


def test_the_search_has_the_sizes_that_the_manual_states():
    assert len(list(histories(3))) == 804
    assert len(list(histories(4, LEFT_OUT_WHEN_SLOW))) == 1566


@pytest.mark.parametrize("excuse", Excuse)
def test_the_manual_states_each_excuse(excuse):
    assert f"* **{excuse.value}" in section("protocol", "What is not guaranteed")


if IS_NIGHTLY:

    def todays_seed():
        """It is no parameter, because workers that start around midnight must collect the same tests."""
        return int(f"{datetime.now(UTC):%Y%m%d}")

    @pytest.mark.slow
    @parts(2)
    def test_four_quick_steps_with_a_fresh_seed(start, tally):
        seed = todays_seed()
        setting = Setting(QUICK, has_past=seed % 2 == 0, seed=seed)
        tally("histories of 4 quick steps", check(part(start, 2, 4), setting))

    @pytest.mark.slow
    @both_starts
    @pytest.mark.parametrize("pace", [QUICK, SLOW])
    @pytest.mark.parametrize("number", range(4))
    def test_random_walks_with_fresh_seeds(number, pace, has_past, tally):
        setting = Setting(pace, has_past, seed=10 * todays_seed() + number)
        dice = Random(str(setting))
        walks = [random_walk(dice, WALK_LENGTH) for _ in range(WALKS)]
        tally(f"random histories of {WALK_LENGTH} steps", check(walks, setting))
