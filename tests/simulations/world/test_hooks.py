"""A hook lands on the attribute that it names, whatever stands there already."""

import pytest

from gossip.recording.recorder import Recorder
from gossip.serf.lamport import LamportClock
from simulations.world.hooks import assign, call_before, named, replaced, unassign
from tests.support.rigs import NodeRig

MAX_JUMP = 100


def test_a_method_can_be_hooked_twice():
    clock, calls = LamportClock(MAX_JUMP), []
    call_before(named(clock).witness, lambda seen: calls.append(("first", seen)))
    call_before(named(clock).witness, lambda seen: calls.append(("second", seen)))

    clock.witness(7)

    assert calls == [("second", 7), ("first", 7)]
    assert clock.time == 8


def test_a_method_that_a_planted_bug_has_replaced_can_be_hooked():
    clock, calls = LamportClock(MAX_JUMP), []

    with replaced(named(LamportClock).witness, lambda _self, _seen: "planted"):
        call_before(named(clock).witness, calls.append)

        assert clock.witness(7) == "planted"
    assert calls == [7]
    assert LamportClock(MAX_JUMP).witness(7) is True


def test_a_method_that_the_flight_recorder_has_tapped_can_be_hooked():
    rig, recorder, calls = NodeRig(), Recorder(1 << 20), []
    recorder.attach(rig.node, rig.now)
    before = recorder.chunks()
    call_before(named(rig.node).handle_timeout, calls.append)

    rig.node.handle_timeout(rig.now)

    assert calls == [rig.now]
    assert recorder.chunks() != before


def test_an_instance_gets_its_method_back():
    clock = LamportClock(MAX_JUMP)
    assign(named(clock).witness, lambda _seen: "assigned")
    assert clock.witness(7) == "assigned"

    unassign(named(clock).witness)

    assert clock.witness(7) is True


def test_a_method_that_is_not_named_is_rejected():
    with pytest.raises(TypeError, match=r"expected named\(owner\).attribute"):
        call_before(LamportClock(MAX_JUMP).witness, print)
