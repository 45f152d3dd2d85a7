"""Plays the histories in the docstrings of `gossip.swim`. The rig is member A."""

from gossip.swim import merge, suspicion, transitions
from gossip.swim.addresses import reclaim_name
from gossip.swim.addresses.claims import ID_TAG
from gossip.swim.detection import early_verdict, return_check
from gossip.swim.evidence import Way
from gossip.swim.members import Status
from gossip.swim.runtime.sliced_jobs import Job
from gossip.wire.messages import (
    Ack,
    Dead,
    IndirectPing,
    Nack,
    Ping,
    PushPull,
    PushPullNode,
    Suspect,
)
from gossip.wire.values import encode_tags
from tests.gossip.docstrings.history import history
from tests.support import internals
from tests.support.rigs import (
    PORT,
    VSN,
    NodeRig,
    SwimRig,
    address_of,
    alive,
    answer,
    finish,
    ip_of,
    read_stream,
)

STEP = 0.005


def without_probes(*members):
    """Return a node that does not probe, so that it accuses nobody itself."""
    a = SwimRig()
    a.learn(*members)
    a.m.timers.cancel(internals.tick(a.m.prober))
    return a


def status_of_b(a):
    return a.status("B").name.lower()


def entry(name, incarnation, status=Status.ALIVE):
    return PushPullNode(name, ip_of(name), PORT, b"", incarnation, status, VSN)


def ack(a, dial):
    """Answer a TCP ping."""
    dial.connected(a.now)
    ping = read_stream(a.stream_codec, dial.data_to_send(), dialer=False)
    dial.receive_data(a.stream_codec.encode(Ack(ping.seq_no).encode(), dialer=False), a.now)


def test_transitions():
    a = without_probes("B", "C")

    def listed():
        return status_of_b(a), a.record("B").incarnation

    with history(transitions) as row:
        a.hear(Suspect(1, "B", "C"))
        row("C suspects B at incarnation 1", *listed())
        for incarnation in (1, 2):
            a.hear(alive("B", incarnation))
            row(f"B is alive at {incarnation}", *listed())
        a.hear(Dead(2, "B", "C"))
        row("C declares B dead at 2", *listed())
        a.advance(0.8)
        row("nothing for 0.8 s", *listed())
        a.hear(Dead(2, "B", "B"))
        row("B's farewell at 2", *listed())


def test_suspicion():
    a = without_probes("B", "C", "D", "E")
    start, suspicions = a.now, a.m.transitions.suspicions

    def listed():
        deadline = f"{suspicions['B'].deadline - start:.1f}" if "B" in suspicions else "none"
        return status_of_b(a), deadline

    with history(suspicion) as row:
        for at, accuser in [(0, "C"), (1, "C"), (2, "D"), (9, "E")]:
            a.advance(start + at - a.now)
            a.hear(Suspect(1, "B", accuser))
            a.advance(0)
            row(f"{at} s: {accuser} suspects B", *listed())
        a.advance(start + 9.5 - a.now)
        row("nothing until 9.5 s", *listed())


def test_merge():
    a = without_probes("C")

    def merged(status, incarnation):
        exchange = a.m.state_exchange.dial(address_of("C"), a.now, join=False)
        answer(exchange, a.stream_codec, [entry("B", incarnation, status)], a.now)
        return status_of_b(a)

    with history(merge) as row:
        row("B alive at incarnation 2", merged(Status.ALIVE, 2))
        row("B dead at 1", merged(Status.DEAD, 1))
        row("B dead at 2", merged(Status.DEAD, 2))
        row("B alive at 3", merged(Status.ALIVE, 3))
        row("B left at 3", merged(Status.LEFT, 3))
        a.advance(0.8)
        row("nothing for 0.8 s", status_of_b(a))


def test_reclaim_name():
    a = without_probes()
    meta = encode_tags({ID_TAG: "the ID of A"})
    a.m.transitions.update_meta(meta, a.now)
    state = [entry("B", 1), PushPullNode("me", ip_of("old"), PORT, meta, 5, Status.ALIVE, VSN)]

    def dial_to(name):
        (dial,) = [dial for dial in a.dials() if dial.address == address_of(name)]
        return dial

    def listed():
        return a.m.own.incarnation, "no" if a.status("B") is None else "yes"

    with history(reclaim_name) as row:
        answer(a.m.join(address_of("B"), a.now, ignore_old=False), a.stream_codec, state, a.now)
        row("B's state: A is alive elsewhere at 5", *listed())
        dial_to("old").refuse(a.now)
        row("no ack from there", *listed())
        a.hear(Dead(5, "me", "B"))
        ack(a, dial_to("old"))
        row("B declares A dead at 5; the old address acks", *listed())
        a.hear(Dead(5, "me", "B"))
        dial_to("old").refuse(a.now)
        row("B declares A dead at 5; no ack", *listed())
        ack(a, dial_to("B"))
        answer(dial_to("B"), a.stream_codec, state, a.now)
        row("B's state, on joining again", *listed())


def test_early_verdict():
    a = SwimRig()
    a.learn("B", "C")
    b, c = address_of("B"), address_of("C")

    def step():
        """Play B's closed port and C for a moment. Return whether A pinged B."""
        a.advance(STEP)
        for dial in a.dials():
            if dial.address == b:
                dial.refuse_by_reset(a.now)
        sent = a.sent()
        for message, to in sent:
            if to == c and isinstance(message, Ping):
                a.hear(Ack(message.seq_no), source=c)
            elif to == c and isinstance(message, IndirectPing):
                nack = Nack(message.seq_no)
                due = a.now + a.config.probe_timeout
                a.m.timers.call_at(due, lambda _, nack=nack: a.hear(nack, source=c))
        return any(to == b and isinstance(message, Ping) for message, to in sent)

    while not step():
        pass
    start = a.now

    with history(early_verdict) as row:
        for until in (0.6, 1.9, 2.05, 2.15):
            while a.now < start + until:
                step()
            row(f"resets until {until} s", status_of_b(a))


def test_return_check():
    rig = NodeRig(tcp_ping=False)
    rig.learn(*"BCD")
    rig.m.prober.stop()
    rig.m.state_exchange.has_met = True
    for name in "BC":
        rig.believe(Dead(1, name, "D"))
    rig.advance(60)
    rig.quiet()
    for _ in range(9):
        rig.m.prober.next_to_probe(rig.now)
    pings = {}

    def seen():
        new = {one.node: one.seq_no for one, _ in rig.sent() if isinstance(one, Ping)}
        pings.update(new)
        return ", ".join(new) or "nobody", *(rig.status(name).name.lower() for name in "BC")

    with history(return_check) as row:
        nodes = [PushPullNode(name, ip_of(name), PORT, b"", 1, Status.ALIVE, VSN) for name in "DBC"]
        job = Job(Way.EXCHANGE, address_of("D"))
        state = PushPull(False, nodes, b"")
        rig.m.state_exchange.merge(state, job, join=False, ignore_old=False, dialed=True)
        finish(job, rig.now)
        row("D's state, with B and C alive", *seen())
        rig.hear(Ack(pings["C"]))
        rig.advance(0.02)
        row("C's ack", *seen())
        rig.advance(10)
        row("10 s pass", *seen())
        rig.hear(alive("B", 1))
        row("gossip that B is alive", *seen())
