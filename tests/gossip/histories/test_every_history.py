"""Every short history of three members ends as `truth.py` says. See "Short histories" in RULES.md."""

from collections import Counter
from functools import partial
from random import Random

import pytest

from tests.gossip.histories.pool import QUICK, SLOW, Setting
from tests.gossip.histories.search import check, excused, histories, random_walk, with_late_network
from tests.gossip.histories.truth import Excuse
from tests.support.effort import IS_NIGHTLY
from tests.support.pages import section
from tests.support.seeds import SHIFT, shifted
from tests.support.shared import once

pytestmark = pytest.mark.slow

LEFT_OUT_WHEN_SLOW = ("restart", "new", "prune", "pause")
WALKS, WALK_LENGTH = 25, 9
EXCUSED = {
    "2 quick steps": {
        "UNHEARD": 1,
        "UNLISTED": 2,
        "NO_HOLDER": 2,
        "BEFORE_JOIN": 1,
    },
    "2 quick steps with a late network": {"UNLISTED": 1},
    "3 quick steps": {
        "UNHEARD": 25,
        "UNWITNESSED": 2,
        "UNORDERED": 2,
        "UNLISTED": 62,
        "UNPRUNED": 1,
        "NO_HOLDER": 56,
        "BEFORE_JOIN": 14,
    },
    "3 quick steps with a past": {
        "UNHEARD": 24,
        "UNWITNESSED": 2,
        "UNORDERED": 2,
        "UNLISTED": 62,
        "UNPRUNED": 1,
        "NO_HOLDER": 56,
        "BEFORE_JOIN": 12,
    },
    "4 slow steps": {
        "UNHEARD": 137,
        "UNWITNESSED": 50,
        "UNORDERED": 9,
        "UNLISTED": 150,
        "NO_HOLDER": 378,
        "BEFORE_JOIN": 9,
    },
}
"""How many histories of each search need an excuse, if any do."""
PINNED_SEED = Setting().seed
"""The seed of those counts. Other seeds need other excuses, so no shift moves it."""
SAMPLE = [("crash a", "return a"), ("cut a", "force a b"), ("leave a", "wipe a")]
"""The beginnings that CI plays."""
both_starts = pytest.mark.parametrize("has_past", [False, True], ids=["no past", "past"])


def parts(length, without=()):
    """Give each beginning of up to `length` steps a test, so that the workers share a search."""
    return pytest.mark.parametrize("start", list(histories(length, without)), ids=", ".join)


def part(start, length, depth, without=()):
    return histories(depth, without, start) if len(start) == length else [start]


def assert_pinned(counts, search):
    """A new fault can hide behind an excuse, and then only raises that excuse's count."""
    found = {excuse.name: counts[excused(excuse)] for excuse in Excuse if counts[excused(excuse)]}
    assert found == EXCUSED[search], (
        f"Other histories of {search} need an excuse than before. If a count rose, find the new ones:"
        " run this search with -s before and after your change, and compare the lines 'excused'."
        " Mend the core unless the manual states that limit. Then, or if the counts only fell,"
        f" set EXCUSED[{search!r}] to {found}, and give the reason in the commit."
    )


@pytest.fixture
def three_quick_steps(tmp_path_factory):
    """Search from one beginning, unless any worker has done that. Return the counts."""

    def search(start, has_past, seed=PINNED_SEED):
        work = partial(check, part(start, 2, 3), Setting(QUICK, has_past, seed))
        return once(tmp_path_factory, f"quick histories {start} {has_past} {seed}", work)

    return search


@pytest.fixture
def four_slow_steps(tmp_path_factory):
    """The same for the slow histories."""

    def search(start, seed=PINNED_SEED):
        setting = Setting(SLOW, has_past=True, seed=seed)
        work = partial(check, part(start, 2, 4, LEFT_OUT_WHEN_SLOW), setting)
        return once(tmp_path_factory, f"slow histories {start} {seed}", work)

    return search


def test_two_quick_steps(tally):
    counts = check(histories(2), Setting(QUICK))

    tally("histories of 2 quick steps", counts)
    assert_pinned(counts, "2 quick steps")


def test_two_quick_steps_with_a_late_network(tally):
    counts = check(with_late_network(2), Setting(QUICK, has_past=True))

    tally("histories of 2 quick steps with a late network", counts)
    assert_pinned(counts, "2 quick steps with a late network")


@pytest.mark.search(start=SAMPLE)
@both_starts
@parts(2)
def test_three_quick_steps(start, has_past, three_quick_steps, tally):
    tally("histories of 3 quick steps", three_quick_steps(start, has_past, shifted(PINNED_SEED)))


@pytest.mark.search(start=SAMPLE[:1])
@parts(2, LEFT_OUT_WHEN_SLOW)
def test_four_slow_steps(start, four_slow_steps, tally):
    tally("histories of 4 slow steps", four_slow_steps(start, shifted(PINNED_SEED)))


@pytest.mark.search
@pytest.mark.gathers
@pytest.mark.timeout(600)  # alone, it plays the whole search
@both_starts
def test_three_quick_steps_need_the_pinned_excuses(has_past, three_quick_steps):
    # Backwards, to meet a worker that is still going through the parts.
    starts = reversed(list(histories(2)))
    counts = sum((three_quick_steps(start, has_past) for start in starts), Counter())

    assert_pinned(counts, "3 quick steps with a past" if has_past else "3 quick steps")


@pytest.mark.search
@pytest.mark.gathers
@pytest.mark.timeout(600)
def test_four_slow_steps_need_the_pinned_excuses(four_slow_steps):
    starts = reversed(list(histories(2, LEFT_OUT_WHEN_SLOW)))
    counts = sum(map(four_slow_steps, starts), Counter())

    assert_pinned(counts, "4 slow steps")


def test_the_search_has_the_sizes_that_the_manual_states():
    assert len(list(histories(3))) == 804
    assert len(list(histories(4, LEFT_OUT_WHEN_SLOW))) == 1566
    assert len(list(with_late_network(2))) == 21
    assert len(list(with_late_network(3))) == 380


@pytest.mark.parametrize("excuse", Excuse)
def test_the_manual_states_each_excuse(excuse):
    assert f"* **{excuse.value}" in section("protocol", "What is not guaranteed")


if IS_NIGHTLY:

    @pytest.mark.search
    @parts(2)
    def test_four_quick_steps_with_a_fresh_seed(start, tally):
        setting = Setting(QUICK, has_past=SHIFT % 2 == 0, seed=SHIFT)
        tally("histories of 4 quick steps", check(part(start, 2, 4), setting))

    @pytest.mark.search
    def test_three_quick_steps_with_a_late_network_and_a_fresh_seed(tally):
        counts = check(with_late_network(3), Setting(QUICK, has_past=True, seed=SHIFT))
        tally("histories of 3 quick steps with a late network", counts)

    @pytest.mark.search
    @both_starts
    @pytest.mark.parametrize("pace", [QUICK, SLOW])
    @pytest.mark.parametrize("number", range(4))
    def test_random_walks_with_fresh_seeds(number, pace, has_past, tally):
        setting = Setting(pace, has_past, seed=10 * SHIFT + number)
        dice = Random(str(setting))
        walks = [random_walk(dice, WALK_LENGTH) for _ in range(WALKS)]
        tally(f"random histories of {WALK_LENGTH} steps", check(walks, setting))
