"""Plays the worked histories of `gossip.serf.status`. The rig's node is A."""

from gossip.serf.status import forced_leaves, intents, rules, standing
from gossip.serf.tags import encode_own_tags
from gossip.wire.messages import Dead, Suspect
from gossip.wire.serf import JoinIntent, LeaveIntent, StateSync
from tests.gossip.docstrings.history import history
from tests.support.rigs import NodeRig, alive

TAGS = encode_own_tags({})


def node_with(*names, **settings):
    a = NodeRig(**settings)
    a.learn(*names, meta=TAGS)
    return a


def state_with_b(ltime, *, left):
    return StateSync(ltime + 1, {"b": ltime}, left, event_ltime=1, events=[], query_ltime=1)


def status_of_b(a):
    status = a.status("b")
    return "unlisted" if status is None else status.name.lower()


def test_rules():
    a = node_with("b", "c")

    def seen():
        return status_of_b(a), a.node.members.get("b").status_ltime

    with history(rules) as row:
        a.hear_serf(JoinIntent(5, "b"))
        row("B's join intent at time 5", *seen())
        a.hear_serf(LeaveIntent(6, "b"))
        row("C's force-leave of B at time 6", *seen())
        a.hear_serf(JoinIntent(7, "b"))
        row("B's refutation, a join intent at time 7", *seen())
        a.believe(Dead(1, "b", "c"))
        row("that B is dead, and its own check agrees", *seen())
        a.hear_serf(LeaveIntent(8, "b"))
        row("C's force-leave of B at time 8", *seen())


def test_standing():
    a = node_with("c")

    def seen():
        return status_of_b(a), a.node.intents.early.get("b").ltime

    with history(standing) as row:
        a.merge(state_with_b(5, left=["b"]))
        row("a push/pull: B left at status time 5", *seen())
        a.hear_serf(LeaveIntent(6, "b"))
        row("B's leave intent at time 6", *seen())
        a.hear(alive("b", meta=TAGS))
        row("that B is alive", *seen())


def test_intents():
    a = node_with("c")

    def seen():
        queued = a.queued("intents")
        a.quiet()
        return status_of_b(a), "yes" if queued else "no"

    with history(intents) as row:
        a.hear_serf(LeaveIntent(6, "b"))
        row("B's leave intent at time 6", *seen())
        a.hear_serf(JoinIntent(6, "b"))
        row("B's join intent at time 6", *seen())
        a.hear(alive("b", meta=TAGS))
        row("that B is alive", *seen())
        a.merge(state_with_b(7, left=[]))
        row("a push/pull: B's status time 7", *seen())


def test_forced_leaves():
    a = node_with("b", "c", silence_grace=600.0)
    ltimes = set()

    def seen():
        messages = a.queued("intents") + [message for message, _ in a.sent_serf()]
        ltimes.update(message.ltime for message in messages if isinstance(message, LeaveIntent))
        return status_of_b(a), len(ltimes)

    with history(forced_leaves) as row:
        a.hear(Suspect(1, "b", "c"))
        a.node.force_leave("b", a.now)
        row("its force-leave of B, whom C suspects", *seen())
        for seconds in (3, 2, 4):
            a.advance(seconds)
            row(f"{seconds} s pass", *seen())
