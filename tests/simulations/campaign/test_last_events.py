"""A leave in virtual time hands its events over, and E7 excuses only a kill or a reported loss."""

import pytest

from gossip.delivery.last_events import HANDOVER_TIMEOUT, LEAST_WAIT
from gossip.events import UserEvent
from gossip.serf.user_events.handover import Handover
from simulations.campaign.checkers.deliveries import Deliveries
from simulations.world.watch import Watch
from simulations.world.world import World

pytestmark = pytest.mark.slow


@pytest.fixture
def world():
    world = World(3, watch=Watch([Deliveries]))
    stays = world.add("stays")
    for name in ("other", "job"):
        world.join(world.add(name), stays)
    world.run(10)
    return world


def fire_unheard(world):
    world.network.partition("apart", [["job"]])
    world.fire(world.hosts["job"], "result")
    return world.hosts["job"]


def leave(world, host):
    world.leave(host)
    world.run_until(lambda: host.closing, 30)


def outcome(world):
    """Return the deliveries that were made and excused, and the broken invariants."""
    world.network.mend("apart")
    world.run(20)
    world.watch.deliveries.close(world.running())
    broken = {violation.invariant for violation in world.watch.violations}
    return world.covered["deliveries_made"], world.covered["deliveries_orphaned"], broken


def test_a_large_event_at_the_end_of_a_leave_arrives(world):
    job = world.hosts["job"]
    world.leave(job)
    world.run(1.0199)  # the leave ends after 1.02 s
    world.fire(job, "last", bytes(5000), large=True)

    assert outcome(world) == (2, 0, set())
    assert (job.closed, job.unconfirmed) == (True, None)


def test_a_node_with_nothing_to_hand_over_ends_with_its_leave(world):
    world.network.partition("apart", [["job"]])
    leave(world, job := world.hosts["job"])

    assert (job.running, job.unconfirmed) == (False, None)


@pytest.mark.parametrize("paused", [0, 8])
def test_the_wait_has_the_limits_of_a_close_and_a_reported_loss_is_excused(world, paused):
    job, began = fire_unheard(world), world.now
    world.pause(job, paused)
    leave(world, job)
    expected = world.now + LEAST_WAIT if paused else began + HANDOVER_TIMEOUT
    assert job not in world.running()

    world.run_until(lambda: not job.running, 10)

    assert world.now == pytest.approx(expected)
    assert job.unconfirmed.names == ["result"]
    assert outcome(world) == (0, 2, set())


def test_a_loss_that_is_not_reported_breaks_e7(world, monkeypatch):
    monkeypatch.setattr(Handover, "report", lambda _self: None)
    job = fire_unheard(world)
    world.leave(job)
    world.run_until(lambda: not job.running, 10)

    assert outcome(world) == (0, 0, {"E7"})


def test_a_loss_with_the_peer_that_took_the_event_is_excused(world):
    job, stays = world.hosts["job"], world.hosts["stays"]
    world.network.partition("apart", [["other"]])
    world.fire(job, "result")
    world.leave(job)
    world.run_until(lambda: not job.running, 10)
    assert stays.told(UserEvent)
    world.kill(stays)

    assert job.unconfirmed is None
    assert outcome(world) == (0, 1, set())


@pytest.mark.parametrize("is_closing", [False, True])
def test_a_kill_is_abrupt_silent_and_excused(world, is_closing):
    job = fire_unheard(world)
    if is_closing:
        leave(world, job)
    sent = world.bytes_sent, world.streams_opened

    world.kill(job)

    assert (world.bytes_sent, world.streams_opened) == sent
    assert not job.running
    assert outcome(world) == (0, 2, set())
    assert (job.closed, job.unconfirmed) == (False, None)
