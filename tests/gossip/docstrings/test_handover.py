"""Plays the histories of the hand-over at a close. The rig's node is member A."""

from gossip.events import UserEvent
from gossip.serf.tags import encode_own_tags
from gossip.serf.user_events import confirmations, handover, last_changes, takeover
from gossip.wire.receipt import Receipt, ReceiptAnswer, ReceiptState
from gossip.wire.serf import StateSync, decode_serf
from gossip.wire.user_event import Stamp
from tests.gossip.docstrings.history import history
from tests.support.rigs import NodeRig, address_of


def rig_with(names):
    """Return a node that has met these members, all with the capability flag, in this order."""
    rig = NodeRig()
    rig.learn(*names, meta=encode_own_tags({}))
    return rig


def yes_or_no(value):
    return "yes" if value else "no"


def test_handover():
    rig = rig_with("BCDE")
    node, dials = rig.node, {}
    names = {address_of(name): name for name in "BCDE"}
    node.user_event("done", b"", rig.now)

    def hear_receipt(peer):
        subject = (*node.user_events.ordering.last_fired, False)
        answer = ReceiptAnswer(peer, subject, Receipt(ReceiptState.RECEIVED))
        node.user_events.confirmations.see_receipt(answer)

    def seen():
        new = {names[dial.address]: dial for dial in node.take_dials()}
        dials.update(new)
        return ", ".join(new) or "nobody", yes_or_no(not node.user_events.handover.is_over)

    with history(handover) as row:
        hear_receipt("E")
        row("E's receipt", *seen())
        node.hand_over(rig.now)
        row("its close begin", *seen())
        dials["B"].refuse_by_reset(rig.now)
        row("B refuse the dial", *seen())
        rig.advance(0.25)
        row("0.25 s pass", *seen())
        hear_receipt("D")
        row("D's receipt", *seen())


def test_confirmations():
    rig = rig_with("B")
    node = rig.node
    for number in (1, 2, 3):
        node.user_event(f"event-{number}", b"", rig.now)
    state = decode_serf(rig.m.delegate.local_state(join=False))
    state.sender, state.digest = "B", 1
    state.stamps = {slot: found for slot, found in state.stamps.items() if found[0].seq in {1, 3}}

    def hear_own_digest(peer):
        rig.m.delegate.notify_digest(rig.m.table.get(peer), node.event_log.heads.digest, rig.now)

    def unconfirmed():
        return ", ".join(map(str, node.user_events.confirmations.unconfirmed)) or "none"

    with history(confirmations) as row:
        node.user_events.confirmations.see_state(state)
        row("B's state, with 1 and 3", unconfirmed())
        rig.advance(1)
        rig.learn("C", meta=encode_own_tags({}))
        row("that C joins, 1 s later", unconfirmed())
        hear_own_digest("C")
        row("C's digest, equal to A's", unconfirmed())
        hear_own_digest("B")
        row("B's digest, equal to A's", unconfirmed())


def test_takeover():
    rig = rig_with("BCDE")
    cases = [("B", 15, "B"), ("C", 1, "B"), ("D", 16, "D"), ("E", 1, "E's join")]

    with history(takeover) as row:
        for ltime, (origin, age, peer) in enumerate(cases, 1):
            stamp = Stamp(origin.encode() * 8, seq=1, fired_at=0.0, origin=origin)
            events, stamps = [(ltime, [(origin, b"")])], {(ltime, 0): (stamp, age, False)}
            state = StateSync(1, {}, [], ltime + 1, events, 1, stamps, sender=peer[0])
            rig.merge(state, join=peer.endswith("join"))
            rig.advance(0)
            delivered = any(isinstance(event, UserEvent) for event in rig.events())
            step = f"{origin}'s event, {age} s old, from {peer}"
            row(step, yes_or_no(delivered), yes_or_no(rig.queued("events")))
            rig.quiet()


def test_last_changes():
    rig = rig_with("B")
    node = rig.node

    def is_due():
        return yes_or_no(node.user_events.handover.changes.are_due(node.local_time))

    with history(last_changes) as row:
        node.set_tags({"role": "web"}, rig.now)
        row("set tags", is_due())
        rig.advance(15)
        node.handle_timeout(rig.now)
        row("wait 15 s", is_due())
        node.set_tags({"role": "db"}, rig.now)
        row("set tags", is_due())
        node.leave(rig.now)
        row("leave", is_due())
        node.force_leave("B", rig.now)
        row("force B to leave", is_due())
