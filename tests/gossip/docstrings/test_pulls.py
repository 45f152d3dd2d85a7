"""Plays the histories of the modules that order events and fetch missing ones."""

from gossip.events import EventsMissed, UserEvent
from gossip.serf.event_log import answers, holes, ordering, pulls, series_heads
from gossip.swim.exchange import RequestExchange
from gossip.wire.messages import UserMessage
from gossip.wire.pull import PullAnswer, PullRequest
from gossip.wire.serf import decode_serf
from gossip.wire.user_event import Stamp, stamped
from tests.gossip.docstrings.history import history
from tests.support.rigs import NodeRig

HOUR = 3600.0
STEP = 0.125


def series_of(origin):
    return origin.encode() * 8


def listed(items, empty="nothing"):
    return ", ".join(map(str, items)) or empty


class MemberA(NodeRig):
    """A settled member that probes nobody. B, C and D answer each pull without an event."""

    def __init__(self):
        super().__init__(now=0.0, probe_interval=HOUR)
        self.learn("B", "C", "D", meta=self.m.own.info.meta)
        self.node.user_events.past.begin_at(0)
        self.node.user_events.past.settle()

    def hear_events(self, origin, *numbers):
        for seq in numbers:
            stamp = Stamp(series_of(origin), seq, 0.0, origin)
            self.hear_serf(stamped(10 + seq, origin, b"", False, stamp))

    def pull_until(self, end):
        """Let time pass and answer each pull. Return the times of the pulls."""
        times = []
        reply = UserMessage(PullAnswer(settled=True).encode()).encode_stream()
        while self.now < end:
            self.advance(STEP)
            for exchange in self.m.sender.take_dials():
                assert isinstance(exchange, RequestExchange)
                times.append(f"{self.now:g}")
                exchange.connected(self.now)
                exchange.data_to_send()
                exchange.receive_data(self.m.stream_codec.encode(reply, dialer=False), self.now)
        assert not self.stats["pulls_failed"]
        return listed(times, "no time")

    def delivered(self):
        return listed(
            event.seq if isinstance(event, UserEvent) else f"{event.first} as a notice"
            for event in self.events()
            if isinstance(event, UserEvent | EventsMissed)
        )

    def answer_to(self, heads, floor=0):
        request = PullRequest("me", heads, floor)
        data = self.node.user_events.answers.answer(request, None, self.now)
        return listed(event.seq for event in decode_serf(data).events)


def test_holes():
    a = MemberA()
    with history(holes) as row:
        a.hear_events("B", 1, 3)
        row("B's events 1 and 3 at 0 s", a.delivered())
        a.pull_until(29)
        hole = a.node.user_events.ordering.holes[series_of("B")]
        row(f"until 29 s, answers without 2 from {listed(sorted(hole.answered))}", a.delivered())
        a.pull_until(31)
        row("the same until 31 s", a.delivered())
        a.hear_events("B", 2)
        row("B's event 2", a.delivered())


def test_ordering():
    a = MemberA()
    with history(ordering) as row:
        a.hear_events("B", 1, 3)
        row("B's events 1 and 3", a.delivered())
        for origin, seq in ("C", 1), ("B", 2), ("B", 3):
            a.hear_events(origin, seq)
            row(f"{origin}'s event {seq}", a.delivered())


def test_pulls():
    a = MemberA()
    with history(pulls) as row:
        a.hear_events("B", 1, 3)
        row("B's events 1 and 3 at 0 s", a.pull_until(STEP))
        for end in 1, 4:
            row(f"answers until {end} s", a.pull_until(end))
        a.hear_events("B", 2)
        row("B's event 2, then 5 s pass", a.pull_until(a.now + 5))


def test_answers():
    a = MemberA()
    a.hear_events("B", 1, 2, 4)
    with history(answers) as row:
        for head in 1, 4:
            row(f"head {head}", a.answer_to({series_of("B"): head}))
        row("no head", a.answer_to({}))
        row("no head, floor 12", a.answer_to({}, floor=12))


def test_series_heads():
    known, series = series_heads.SeriesHeads(), series_of("B")

    def state_at(hour):
        known.trim(hour * HOUR)
        return known.head(series), series in known.advertised

    with history(series_heads) as row:
        for seq, hour in (1, 0), (2, 10):
            known.advance(series, "B", seq, hour * HOUR)
            row(f"B's event {seq} at hour {hour}", *state_at(hour))
        for hour in 81, 82, 1000:
            row(f"hour {hour}", *state_at(hour))
