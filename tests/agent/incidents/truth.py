"""What the applications of an episode did, and when an agent could see and tell it. Pure."""

from math import inf
lazy from collections.abc import Iterable, Iterator

from tests.agent.incidents.limits import hold_shortened_by
from tests.agent.incidents.plan import CHECK_INTERVAL, CUTS, Ending, Kind
from tests.agent.incidents.record import Span, Status
lazy from tests.agent.incidents.plan import Plan
lazy from tests.agent.incidents.record import Case, Episode, Message

__all__ = ["Truth", "overlap"]

REUNION_TIME = 35.0
"""Seconds after a cut or a pause in which the sides may not have met again."""
START_TIME = 5.0
"""Seconds in which an agent that starts joins its pool, and runs its checks."""
UNNOTICED_PAUSE = 10.0
"""Seconds of a pause that an agent may take for time in which it ran."""


def overlap(spans: Iterable[Span], within: Span) -> float:
    """Return the seconds of the spans that lie within another."""
    return sum(max(min(one.end, within.end) - max(one.start, within.start), 0) for one in spans)


def _without(span: Span, holes: Iterable[Span]) -> Iterator[Span]:
    start = span.start
    for hole in sorted(holes):
        if start < min(hole.start, span.end):
            yield Span(start, min(hole.start, span.end))
        start = max(start, hole.end)
    if start < span.end:
        yield Span(start, span.end)


class Truth:
    """The facts of one episode. A check only samples, so lengths are known to its interval."""

    def __init__(self, plan: Plan, episode: Episode) -> None:
        self.delay = plan.report_delay
        self.course = episode.course
        self._plan = plan
        self._episode = episode
        self._fault = episode.fault
        self._fault_span = Span(episode.began_at, episode.whole_at)

    # The members

    def maintenance(self, name: str) -> list[Span]:
        """Return when a member was in maintenance."""
        spans = [self.course.maintenance[name]] if name in self.course.maintenance else []
        return spans + self._suffered(name, Kind.MAINTENANCE)

    def hold(self, name: str, message: Message) -> Span | None:
        """Return a member's hold, as far as the sender of a message had to respect it."""
        hold = self.course.holds.get(name)
        if hold is None:
            return None
        shortened_by = max(  # a member that runs dates its hold anew each minute
            hold_shortened_by(self._episode, message, name, at) for at in (hold.start, message.at)
        )
        return Span(hold.start, hold.end - shortened_by)

    def blind(self, name: str) -> list[Span]:
        """Return when an agent ran no checks."""
        stops = (span for span, _ in self.course.stops.get(name, ()))
        spans = [Span(one.start, one.end + START_TIME) for one in stops]
        return spans + self._suffered(name, Kind.PAUSE)

    def apart(self, name: str) -> list[Span]:
        """Return when an agent may not have been in touch with the larger part of its pool."""
        cuts = self._suffered(name, Kind.PAUSE, *CUTS)
        return self.blind(name) + [Span(one.start, one.end + REUNION_TIME) for one in cuts]

    def silenced(self, name: str) -> list[Span]:
        """Return when nothing need be told of a member's applications."""
        is_unheard = self._fault.is_muted or self._fault.kind is Kind.PAUSE
        return (self.apart(name) if is_unheard else self.blind(name)) + self.maintenance(name)

    def was_apart(self, names: Iterable[str], within: Span) -> bool:
        """Whether one of these agents was `apart` at some time."""
        return any(overlap(self.apart(name), within) for name in names)

    def could_talk(self, one: str, other: str, within: Span) -> bool:
        """Whether a request between two agents was sure to be answered in time."""
        is_bad_link = self._fault.kind in {Kind.LINK, Kind.LOSS} and one != other
        is_hit = is_bad_link and {one, other} <= set(self._fault.members)
        return not (
            self.was_apart([one, other], within) or (is_hit and overlap([self._fault_span], within))
        )

    def may_both_send(self, first: Message, second: Message) -> bool:
        """Whether a cut has kept two senders from agreeing.

        Within the smaller side too, because most copies of their query go to the far side.
        """
        side = self._fault.members if self._fault.kind in CUTS else ()
        is_cut_off = first.sender in side or second.sender in side
        is_whole = self.is_whole(Span(first.at, second.at))
        return first.sender != second.sender and is_cut_off and not is_whole

    def is_whole(self, within: Span) -> bool:
        """Whether all agents ran and were in touch."""
        return not self.was_apart(self._plan.names, within)

    def has_left(self, name: str, at: float) -> bool:
        """Whether a member had left without a promise to return, or was removed or reaped."""
        is_abandoned = name in self._fault.members and self._fault.ending is not Ending.RETURNED
        if is_abandoned and self._episode.ended_at <= at:
            return True
        stops = () if self._plan.expects_back else self.course.stops.get(name, ())
        return any(status is Status.LEFT and span.start <= at for span, status in stops)

    def _suffered(self, name: str, *kinds: Kind) -> list[Span]:
        is_victim = self._fault.kind in kinds and name in self._fault.members
        return [self._fault_span] if is_victim else []

    # Their applications

    def may_be_reported(self, case: Case, at: float) -> bool:
        """Return True if an agent could rightly have reported this application's failure by `at`.

        That needs critical time that adds up to the report delay, outside maintenance and pauses. A
        healthy stretch longer than the delay resets the sum. The estimate errs on the high side: it
        allows for the check's interval, and for a pause that the agent did not notice. `due_spans`
        is the counterpart that errs on the low side.
        """
        pauses = self._suffered(case.member, Kind.PAUSE)
        excused = self.maintenance(case.member) + pauses
        seconds = 0.0
        good_since = -inf
        for span in case.down:
            seen = Span(span.start, min(span.end + CHECK_INTERVAL, at))
            good = _without(Span(good_since, span.start), self.blind(case.member))
            if any(one.end - one.start > self.delay + CHECK_INTERVAL for one in good):
                seconds = 0.0
            seconds += overlap(_without(seen, excused), seen)
            if any(seen.start <= one.start <= seen.end for one in pauses):
                seconds += UNNOTICED_PAUSE + CHECK_INTERVAL
            if seconds >= self.delay:
                return True
            good_since = span.end
        return False

    def due_spans(self, case: Case) -> Iterator[Span]:
        """Yield the time spans in which this application's failure was certainly due to be reported.

        Each lies in a stretch in which the member was not `silenced`. It begins when the down time
        in that stretch adds up to the report delay, less one check interval per outage, and ends
        with the stretch or with the last outage. A healthy time that the agent may have taken for a
        recovery resets the sum.
        """
        whole = Span(case.down[0].start, case.down[-1].end)
        for stretch in _without(whole, self.silenced(case.member)):
            seconds = 0.0
            good_since = stretch.start
            for span in case.down:
                if span.start - good_since > self.delay - 2 * CHECK_INTERVAL:
                    seconds = 0.0
                good_since = span.end
                seconds += max(overlap([span], stretch) - CHECK_INTERVAL, 0)
                if seconds >= self.delay:
                    yield Span(min(span.end, stretch.end) - (seconds - self.delay), stretch.end)
                    break

    def may_have_recovered(self, case: Case, since: float, at: float) -> bool:
        """Return True if an agent could rightly have seen this application recover from `since` to `at`.

        That needs a stretch, ending no earlier than `since`, in which the application was up for
        the report delay less one check interval. An outage that the check may have missed does not
        interrupt the stretch, but does not count as time up either.
        """
        # A check can miss what is shorter than its interval, and all that happens while it does not run.
        seen = (part for one in case.down for part in _without(one, self.blind(case.member)))
        down = [one for one in seen if one.end - one.start > CHECK_INTERVAL]
        return any(
            good.end >= since
            and overlap(_without(good, case.down), good) >= self.delay - CHECK_INTERVAL
            for good in _without(Span(case.down[0].start, at), down)
        )

    def known_recovered_at(self, case: Case, observer: str) -> float:
        """Return by when an application had recovered for good, in the sight of an agent."""
        holes = self.apart(case.member) + self.apart(observer)
        needed = self.delay + CHECK_INTERVAL
        stretches = _without(Span(case.down[-1].end, inf), holes)
        return next(one.start + needed for one in stretches if one.end - one.start >= needed)
