"""What follows when a suspect answers its last ping."""

import pytest

from gossip.wire.messages import Ack, Ping, Suspect
from tests.support.rigs import SwimRig, address_of, alive, answer


@pytest.fixture
def rig():
    """A rig in which the suspect ann has just acked the last ping."""
    rig = SwimRig()
    rig.m.prober.stop()
    rig.learn("ann", "bob")
    rig.hear(Suspect(1, "ann", "bob"))
    rig.advance(rig.m.suspect_deadline("ann") - rig.now - 0.01)
    *_, ping = (message for message, _ in rig.sent() if isinstance(message, Ping))
    rig.hear(Ack(ping.seq_no), source=address_of("ann"))
    return rig


def test_a_missing_refutation_is_fetched_without_a_join(rig):
    rig.advance(rig.config.probe_timeout)

    (exchange,) = rig.dials()
    assert exchange.address == address_of("ann")
    assert not answer(exchange, rig.stream_codec, [], rig.now).join


def test_a_refutation_soon_after_the_ack_saves_the_push_pull(rig):
    rig.advance(rig.config.probe_timeout / 2)

    rig.hear(alive("ann", 2))
    rig.advance(rig.config.probe_timeout)

    assert rig.dials() == []
