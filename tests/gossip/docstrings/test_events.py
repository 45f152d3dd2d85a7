"""Plays the histories in the docstrings about user events. The rig's node is A."""

from gossip.events import UserEvent
from gossip.serf.event_log import past, receipts, unstamped_copies
from gossip.serf.tags import encode_own_tags
from gossip.serf.user_events import ring, user_events
from gossip.wire.messages import Dead
from gossip.wire.receipt import Receipt, ReceiptAnswer, ReceiptState
from gossip.wire.state import StateSync
from gossip.wire.user_event import RUN_SIZE, Stamp, stamped
from tests.gossip.docstrings.history import history
from tests.support.rigs import NodeRig

CAPABLE = encode_own_tags({})


def plain(ltime, name="x"):
    return UserEvent(ltime, name, b"", coalesce=False)


def stamp_of(origin, seq):
    return Stamp(origin.encode() * RUN_SIZE, seq, 1000.0, origin)


def from_b(seq, ltime):
    return stamped(ltime, "x", b"", False, stamp_of("B", seq))


def state(sender, clock, *, lists=(), events=(), stamps=None):
    members = dict.fromkeys(filter(None, [sender, *lists]), 1)
    slots = [(ltime, [("x", b"")]) for ltime in events]
    return StateSync(1, members, [], clock, slots, 1, stamps or {}, sender)


def times(events):
    return ", ".join(str(one.ltime) for one in events if isinstance(one, UserEvent)) or "nothing"


def test_unstamped_copies():
    a = NodeRig()
    a.learn("serf")
    with history(unstamped_copies) as row:
        a.merge(state("", 2, events=[1]))
        row("event 1 unstamped, by push/pull", times(a.events()))
        a.learn("B", meta=CAPABLE)
        a.merge(state("", 3, events=[2]))
        row("B join, then event 2 unstamped by push/pull", times(a.events()))
        a.advance(4.75)
        assert times(a.events()) == "nothing"
        a.advance(0.25)
        row("nothing for 5 s", times(a.events()))
        a.hear_serf(from_b(1, 2))
        row("B's stamped copy of event 2", times(a.events()))
    assert a.node.event_log.heads.head(stamp_of("B", 1).series) == 1


def test_ring():
    buffer, clock = ring.EventRing(512), NodeRig().node.event_clock
    with history(ring) as row:
        for name, ltime in [("x", 600), ("x", 600), ("y", 600), ("x", 89), ("x", 88)]:
            clock.witness(ltime)
            verdict = buffer.offer(plain(ltime, name), clock.time)
            row(f'"{name}" at time {ltime}', clock.time, verdict.value)


def test_user_events():
    a = NodeRig(event_buffer=512)
    a.learn("serf")
    a.learn("B", meta=CAPABLE)
    with history(user_events) as row:
        for event in [from_b(2, 600), plain(88), from_b(1, 88), plain(89)]:
            a.quiet()
            a.hear_serf(event)
            what = f"B's number {event.seq}" if event.seq else "no stamp,"
            row(f"{what} at time {event.ltime}", times(a.events()), times(a.queued("events")))


def test_past():
    a = NodeRig()
    date = 10_000.0
    a.node.set_epoch(date - a.now, a.now)
    a.advance(60)

    def fired(origin, seq, ago):
        return stamp_of(origin, seq)._replace(fired_at=date + 62 - ago)

    with history(past) as row:

        def step(what):
            delivered = [event for event in a.events() if isinstance(event, UserEvent)]
            row(what, a.node.past.floor, times(delivered))

        a.merge(state("B", 10, lists=["C"]), join=True)
        step("B dials: event clock 10, lists C but not A")
        a.advance(2)
        stamps = {(11, 0): (fired("C", 1, ago=1), 1, False)}
        a.merge(state("C", 13, events=[11], stamps=stamps), join=True, ignore_old=True)
        step("2 s later, C answers: clock 13, 11 is 1 s old")
        a.merge(state("D", 20), join=True, ignore_old=True)
        step("D answers: clock 20")
        stamps = {(25, 0): (fired("E", 1, ago=3600), 3600, False)}
        a.merge(state("B", 30, events=[25], stamps=stamps))
        step("a push/pull: clock 30, E's 25 is an hour old")
        a.hear_serf(stamped(31, "x", b"", False, fired("E", 2, ago=0)))
        step("gossip: E's 31")


def test_receipts():
    a = NodeRig()
    a.learn("B", meta=CAPABLE)
    a.learn("C", meta=encode_own_tags({}, worker=True))
    a.node.user_events.fire("x", b"", a.now, coalesce=False, at=1000.0, large=False)
    subject = (*a.node.user_events.ordering.last_fired, False)
    tally = a.node.ask_receipts(subject, 30, a.now, on_done=lambda _now: None)

    def seen():
        return tally.members["B"].state, tally.members["C"].state, ", ".join(tally.open) or "nobody"

    with history(receipts) as row:
        a.hear_serf(ReceiptAnswer("B", subject, Receipt(ReceiptState.PENDING)))
        row('B answer "pending"', *seen())
        a.hear(Dead(1, "B", "B"), Dead(1, "C", "C"))
        a.advance(1)
        row("both leave, then 1 s of silence", *seen())
        a.advance(2)
        row("2 s more of silence", *seen())
        a.hear_serf(ReceiptAnswer("B", subject, Receipt(ReceiptState.RECEIVED)))
        row('B answer "received"', *seen())
