"""`Node.note_suspension`: an entry that arrives after the wake has a real age, which the rules compare."""

import pytest

from gossip.events import MemberStatus
from gossip.serf.status import rules
from gossip.serf.status.failure_table import Entry, Version
from gossip.serf.tags import encode_own_tags
from gossip.wire.messages import Dead
from gossip.wire.serf import LeaveIntent
from tests.support.rigs import NodeRig, info_of

OURS = encode_own_tags({})


@pytest.fixture
def rig():
    rig = NodeRig(probe_interval=3600.0)
    rig.learn("ann", meta=OURS)
    rig.advance(10)
    return rig


@pytest.mark.parametrize(("age", "status"), [(50, MemberStatus.FAILED), (150, MemberStatus.LEFT)])
def test_a_crash_in_the_suspension_is_later_than_a_leave_before_it(rig, age, status):
    rig.hear_serf(LeaveIntent(5, "ann"))
    rig.hear(Dead(1, "ann", "ann"))
    rig.node.note_suspension(100, rig.now)

    failure = Entry.of(Version(9, ended=False), rig.now - age, info_of("ann", meta=OURS))
    rig.node.judge.apply("ann", rig.now, rules.failure_entry, failure, is_due=False, refuses=bool)

    assert rig.status("ann") is status


@pytest.mark.parametrize(("age", "status"), [(50, MemberStatus.LEFT), (150, MemberStatus.FAILED)])
def test_an_end_in_the_suspension_is_later_than_the_start(rig, age, status):
    rig.node.judge.heard_from("ann", rig.now)
    rig.node.note_suspension(100, rig.now)

    end = Entry.of(Version(5, ended=True), rig.now - age)
    rig.node.judge.apply("ann", rig.now, rules.end_entry, end, is_stored=False)
    rig.node.judge.apply("ann", rig.now, rules.verdict)

    assert rig.status("ann") is status
