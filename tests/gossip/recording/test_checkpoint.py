"""What a checkpoint holds in named tuples."""

from gossip.recording.checkpoint import capture, restore
from gossip.wire.state import StateSync
from gossip.wire.user_event import Stamp, stamped
from tests.support.rigs import NodeRig

SERIES = b"a series"


def test_held_events_and_stamps_are_restored():
    rig = NodeRig()
    rig.quiet()
    rig.hear_serf(stamped(2, "second", b"", False, Stamp(SERIES, 2, 0.0, "ann")))
    stamps = {(1, 0): (Stamp(SERIES, 1, 0.0, "ann"), 0, False)}
    state = StateSync(1, {}, [], 3, [(1, [("first", b"")])], 1, stamps)

    node, state = restore(capture([rig.node, state]), {})
    node.user_events.merge(state, rig.now, ignore_old=False, has_peer=True)

    assert [event.name for event in node.take_events()] == ["first", "second"]
