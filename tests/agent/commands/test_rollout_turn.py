"""``-healthy`` needs a time without a break, whoever notices the break."""

import pytest

from agent.commands.rollout.turn import Turn
from agent.deploy.verdict import ObservedState
from gossip.events import MemberStatus
from gossip.wire.report import RolloutOptions

OPTIONS = RolloutOptions(1, wait=600, healthy=30)
WELL = ObservedState(MemberStatus.ALIVE, {"State": "handled"}, healthy_for=9999)


def after(*observations):
    """Return a turn that had these observations, 20 s apart."""
    turn = Turn(OPTIONS, was_absent=False)
    for number, observed in enumerate(observations):
        turn.see(observed, 20 * number)
    return turn


@pytest.mark.parametrize(
    "gap",
    [
        ObservedState(MemberStatus.LEFT, None),
        ObservedState(MemberStatus.FAILED, {"State": "down"}),
        WELL._replace(unhealthy="a check is critical"),
    ],
)
def test_the_time_begins_again_after_a_break(gap):
    assert after(WELL, gap).is_open
    assert after(WELL, gap, WELL, WELL).is_open
    assert after(WELL, gap, WELL, WELL, WELL).receipt == {"State": "handled"}


def test_a_check_that_was_critical_between_two_looks_is_named():
    turn = after(WELL, WELL, WELL._replace(healthy_for=4, recovered='check "db"'))

    assert turn.receipt["Problem"] == 'healthy for only 4s of 30s, after check "db" was critical'
