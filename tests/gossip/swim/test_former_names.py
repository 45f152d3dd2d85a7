"""Programs that reach through `Cluster.node` find the attributes that release 0.9.2 had there."""

from unittest.mock import patch

import pytest

from gossip import MemberStatus
from gossip.recording.recorder import Recorder
from simulations.world.world import World

RELEASED = """accept awareness broadcast_fits claims config delegate dial dissemination driver_time
    early_verdicts enter final_pings handle_alive handle_dead handle_reported_leave handle_suspect
    handle_timeout inbound is_reachable join journal last_refusal leave leaving member_at messages_read
    meter name_reclaim next_to_probe note_dial note_undecryptable notice notice_in_clear notice_refusal
    observe own own_alive packet_codec pings_read prober quarantine raise_incarnation receive_packet
    recipients repeat_farewell repeated_accusations responder rng send send_event send_packet send_to
    send_to_all slices stalled start state_exchange stats stream_codec suspect_deadline suspicions table
    take_dials take_notices take_packets timers undecryptable_callers update_address update_meta
    verdicts"""


@pytest.fixture
def world():
    world = World(tcp_ping=False)
    world.join(world.add("a"), world.add("b"))
    world.run(2)
    return world


def test_no_public_attribute_of_membership_is_gone(world):
    membership = world.hosts["a"].node.membership

    assert [name for name in RELEASED.split() if not hasattr(membership, name)] == []


def test_a_replaced_send_packet_drops_packets_until_it_is_restored(world):
    with patch.object(world.hosts["a"].node.membership, "send_packet") as dropped:
        sent = world.hosts["b"].node.membership.messages_read
        world.run(5)
        assert dropped.called
        assert world.hosts["b"].node.membership.messages_read == sent

    world.run(40)
    assert world.hosts["b"].node.membership.messages_read > sent
    assert world.hosts["b"].statuses()["a"] is MemberStatus.ALIVE


def test_nested_patches_restore_the_hook_of_the_flight_recorder(world):
    node = world.hosts["a"].node
    Recorder(1 << 20).attach(node, world.now)
    hook = node.membership.send_packet

    with patch.object(node.membership, "send_packet") as outer:
        with patch.object(node.membership, "send_packet"):
            pass
        with pytest.MonkeyPatch.context() as inner:
            inner.setattr(node.membership, "send_packet", print)
        assert node.membership.sender.send_packet is outer

    assert node.membership.sender.send_packet is hook


def test_the_quarantine_is_true_only_while_it_is_on(world):
    node = world.hosts["a"].node
    assert not node.membership.quarantine

    node.membership.quarantine.begin(node.local_time)

    assert node.membership.quarantine
