"""The table of delivered events without a stamp, in memory and in records."""

import zlib

import pytest

from gossip.recording.export import export
from gossip.recording.format import MAGIC, packer
from gossip.recording.recorder import Recorder
from gossip.serf.event_log import unstamped_copies
from gossip.wire.user_event import Stamp, UserEvent, stamped
from simulations.replay.player import Player
from simulations.replay.replay import Replay
from tests.support.rigs import NodeRig

SECRET, OTHER = b"pin 1234", b"pin 5678"


def stamped_copy(payload, seq=1):
    return stamped(2, "deploy", payload, False, Stamp(b"a series", seq, 0.0, "ann"))


def has_delivered(payload):
    """Return a rig whose ring has forgotten the event, so that only the table knows it."""
    rig = NodeRig(event_buffer=4)
    rig.events()
    rig.hear_serf(UserEvent(2, "deploy", payload, coalesce=False))
    rig.hear_serf(UserEvent(6, "later", b"", coalesce=False))
    assert len(rig.events()) == 2
    rig.advance(1)
    return rig


def recorded(rig, *events, **option):
    recorder = Recorder(1 << 20)
    recorder.attach(rig.node, rig.now)
    for event in events:
        rig.hear_serf(event)
    options = {"payloads": False, "anonymous": False} | option
    return export(recorder.chunks(), epoch=0.0, paused="", **options)


def test_the_table_holds_no_payload():
    table = has_delivered(SECRET).node.user_events.unstamped_copies
    kept = packer()([value for value in vars(table).values() if isinstance(value, dict)])

    assert b"deploy" in kept
    assert SECRET not in kept


@pytest.mark.parametrize("option", [{}, {"anonymous": True}])
def test_a_record_cannot_confirm_a_guessed_payload(option):
    one, other = (recorded(has_delivered(payload), **option) for payload in (SECRET, OTHER))

    assert one == other
    assert unstamped_copies.digest_of(SECRET) not in zlib.decompress(one[len(MAGIC) + 1 :])


@pytest.mark.parametrize("option", [{}, {"payloads": True}, {"anonymous": True}])
def test_a_replay_hides_the_same_stamped_copy(option):
    rig = has_delivered(SECRET)
    replay = Replay(recorded(rig, stamped_copy(OTHER), stamped_copy(SECRET, 2), **option))
    player = Player(replay.record.checkpoint, {})

    for step in replay.record.steps():
        player.play(step)
    replay.run()

    assert replay.difference is None
    assert [event.seq for event in rig.events()] == [1]
    assert [event.seq for event in player.node.take_events()] == [1]
