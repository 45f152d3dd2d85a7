"""An event's age counts from its fire, through hops, stalls, suspensions and restarts."""

import dataclasses
from pathlib import Path

import pytest

from gossip.config import Config
from gossip.serf.event_log.log import EventLog
from gossip.serf.event_log.stored import StoredLog
from gossip.wire.limits import U32_MAX
from gossip.wire.pull import PullRequest
from gossip.wire.serf import decode_serf
from gossip.wire.state import StateSync
from gossip.wire.user_event import Stamp
from tests.support.rigs import NodeRig

SAMPLE = Path(__file__).parents[3] / "data" / "events-births.log"
SERIES, DATE = b"series 1", 1_800_000_000.0


def hear(rig, age, seq=1):
    """Merge a state with an event of this age in ms, from a series that has just had another."""
    stamps = {(seq, 0): (Stamp(SERIES, seq, DATE, "ann"), 0, False)}
    ring = [(seq, [("deploy", b"v1")])]
    rig.merge(StateSync(1, {"ann": 1}, [], seq + 1, ring, 1, stamps, ages={(seq, 0): age}))


def ages(rig):
    """Return the seconds that a state tells, once a pull has told the same."""
    rig.node.enter(rig.now)
    state = decode_serf(rig.m.delegate.local_state(join=False))
    answer = rig.node.user_events.answers.answer(
        PullRequest("me", {}, 1), None, rig.node.local_time
    )
    assert decode_serf(answer).ages == list(state.ages.values())
    return pytest.approx([age / 1000 for age in state.ages.values()], abs=0.002)


def stall(rig, seconds):
    rig.now += seconds
    rig.node.handle_timeout(rig.now)


def load(data, date):
    stored = StoredLog(EventLog(Config.lan("me", event_retention=30 * 86400.0), b"%d" % date))
    stored.load(data, 7.0, date)
    assert not stored.damaged
    return NodeRig(now=7.0, event_log=stored.log), stored


def stalled_log():
    """Return a file whose event is 70 s old: it came at 40 s, and then its member stalled."""
    rig = NodeRig()
    stored = StoredLog(rig.node.event_log)
    hear(rig, 40_000)
    stall(rig, 30)
    return b"".join(stored.image(rig.node.local_time, DATE))


@pytest.mark.parametrize("seq", [1, 2], ids=["delivered", "held"])
def test_an_age_is_passed_on_with_each_stall_and_suspension(seq):
    rig = NodeRig()
    hear(rig, 40_000, seq)

    stall(rig, 6)
    assert ages(rig) == [46]
    rig.node.note_suspension(100, rig.now)
    assert ages(rig) == [146]


def test_a_held_event_keeps_its_age_when_it_is_delivered():
    rig = NodeRig()
    hear(rig, 40_000, seq=2)
    hear(rig, 50_000, seq=1)

    assert ages(rig) == [50, 40]


def test_an_absurd_age_is_passed_on_as_the_highest():
    rig = NodeRig()
    hear(rig, 2**64 - 1)

    assert ages(rig) == [U32_MAX / 1000]


@pytest.mark.parametrize("read", [stalled_log, SAMPLE.read_bytes], ids=["new", "sample"])
def test_births_outlast_restarts(read):
    data = read()
    rig, stored = load(data, DATE + 5)
    assert ages(rig) == [75]

    hear(rig, 3000, seq=2)
    stall(rig, 20)
    data += b"".join(stored.take(rig.node.local_time, DATE + 25))

    assert ages(load(data, DATE + 26)[0]) == [96, 24]


def test_a_downtime_of_weeks_counts_in_full():
    weeks = 21 * 86400

    assert ages(load(stalled_log(), DATE + weeks)[0]) == [weeks + 70]


def test_a_birth_is_no_field_of_the_public_event():
    rig = NodeRig()
    hear(rig, 0)

    assert "born" not in dataclasses.asdict(rig.events()[-1])
