"""The events of a state wait for the members that it brings back. The rig is member A."""

import pytest

from gossip.events import MemberJoined, MemberStatus, UserEvent
from gossip.recording.checkpoint import capture, restore
from gossip.swim import waiting_states
from gossip.swim.evidence import Way
from gossip.swim.members import Status
from gossip.swim.runtime.sliced_jobs import Job
from gossip.swim.waiting_states import MAX_WAITING
from gossip.wire.messages import Ack, Dead, Ping, PushPull, PushPullNode
from gossip.wire.state import StateSync
from tests.gossip.docstrings.history import history
from tests.support.rigs import PORT, VSN, NodeRig, address_of, alive, finish, ip_of

TIMEOUT = 0.5


@pytest.fixture
def rig():
    """A node that has listed B and C as failed for a minute, and D as alive."""
    rig = NodeRig(tcp_ping=False)
    rig.learn(*"BCD")
    rig.m.prober.stop()
    rig.m.state_exchange.has_met = True
    for name in "BC":
        rig.believe(Dead(1, name, "D"))
    rig.advance(60)
    for _ in range(9):
        rig.m.prober.next_to_probe(rig.now)  # reaps their records
    rig.quiet()
    return rig


def merge(rig, names="DBC", ltime=1):
    """Merge D's state with one event. Return the numbers of the pings, by member."""
    nodes = [PushPullNode(name, ip_of(name), PORT, b"", 1, Status.ALIVE, VSN) for name in names]
    events = [(ltime, [("deploy", b"")])]
    serf = StateSync(1, dict.fromkeys(names, 0), [], ltime + 1, events, 1, sender="D")
    job, state = Job(Way.EXCHANGE, address_of("D")), PushPull(False, nodes, serf.encode())
    rig.m.state_exchange.merge(state, job, join=False, ignore_old=False, dialed=True)
    finish(job, rig.now)
    return {one.node: one.seq_no for one, _ in rig.sent() if isinstance(one, Ping)}


def delivered(rig):
    return [event.ltime for event in rig.events() if isinstance(event, UserEvent)]


@pytest.mark.parametrize("does_b_run", [True, False])
def test_the_history_in_the_docstring(rig, does_b_run):
    def seen():
        if delivered(rig):
            return "nobody", "C's event"
        failed = (name for name in "BC" if rig.status(name) is MemberStatus.FAILED)
        return ", ".join(failed), "nothing"

    with history(waiting_states) as row:
        pings = merge(rig)
        row("D's state", *seen())
        rig.hear(Ack(pings["C"]))
        rig.advance(0.02)
        row("C's ack", *seen())
        if does_b_run:
            rig.hear(Ack(pings["B"]))
        rig.advance(0.001 if does_b_run else TIMEOUT)
        row("B's ack, or 0.5 s", *seen())


def test_a_farewell_ends_the_wait(rig):
    merge(rig, "DB")
    assert delivered(rig) == []

    rig.hear(Dead(1, "B", "B"))
    rig.advance(0.001)

    assert delivered(rig) == [1]


def test_gossip_of_the_return_ends_the_wait_at_the_next_ping(rig):
    merge(rig, "DB")

    rig.hear(alive("B"))
    rig.advance(0.11)

    assert [type(event) for event in rig.events()] == [MemberJoined, UserEvent]


def test_a_later_state_does_not_overtake_one_that_waits(rig):
    merge(rig)
    rig.advance(0.1)

    merge(rig, "D", ltime=2)
    rig.advance(TIMEOUT)

    assert delivered(rig) == [1, 2]


def test_a_state_beyond_the_limit_ends_the_oldest_wait_and_loses_nothing(rig):
    for ltime in range(1, MAX_WAITING + 2):
        merge(rig, ltime=ltime)

    assert delivered(rig) == [1]
    assert rig.node.stats["state_waits_cut"] == 1
    rig.advance(TIMEOUT + 0.001)
    assert delivered(rig) == list(range(2, MAX_WAITING + 2))


def test_a_close_ends_the_wait_also_during_a_long_merge(rig):
    merge(rig)
    long = Job(Way.EXCHANGE)
    long.walk(range(100), lambda _part, _now: None, 1)
    rig.m.local.slices.add(long, rig.now)
    assert delivered(rig) == []

    rig.node.hand_over(rig.now)

    assert delivered(rig) == [1]
    merge(rig, ltime=2)
    assert delivered(rig) == [2]


def test_a_checkpoint_holds_a_state_that_waits(rig):
    merge(rig)
    assert delivered(rig) == []

    (node,) = restore(capture([rig.node]), {})
    while (due := node.next_timeout()) <= rig.now + TIMEOUT:
        node.handle_timeout(due)

    assert [event.name for event in node.take_events()] == ["deploy"]
