"""Regression tests for campaign seeds."""

import pytest

from simulations.campaign.campaign import run_seed
from simulations.campaign.stories.site import play
from simulations.campaign.stories.story import story_of

pytestmark = pytest.mark.slow


def test_l4_seed_95_event_from_a_lagging_clock_is_delivered_after_a_partition() -> None:
    """The sides reconnect by gossip, which carries no clocks. One fires an event 19 s later."""
    assert run_seed(95, 15).violations == []


def test_l8_seed_339_pruned_live_member_returns() -> None:
    """SWIM still has the member alive, so it sends the registry no new join notification."""
    assert run_seed(339, 15).violations == []


def test_s8_seed_580_a_poisoned_clock_and_a_crash_sixteen_milliseconds_later() -> None:
    """The checker must allow a crash to lose a clock jump that was not yet written."""
    assert run_seed(580, 15).violations == []


def test_l4_seed_186_no_event_is_due_from_a_serf_node_that_is_a_whole_buffer_behind() -> None:
    """Only its next push/pull levels its clock. Until then, the others drop its events by Serf's rule."""
    assert run_seed(186, 5).violations == []


def test_e15_seed_10183_a_member_whose_peers_have_left_gossips_no_old_event() -> None:
    """A newcomer ran it, moved its stored entry to that date, and ran more after a restart."""
    assert play(story_of(10183), 10183).violations == []
