"""Measures how long ago each stamped event was fired, without a shared clock.

Each member keeps an event's *birth*: the latest time on its own clock at which the event can have
been fired. States and pulls carry the age, from which the receiver computes its own birth. So an
age survives any number of hops, and is too low only by the time that the messages took. It ends
at 49 days, which is the most that a pull can carry.

Gossip carries no age, so a gossiped event is born when it arrives. No age is derived from an
event's date. Only a downtime is measured by the Unix time; see `gossip.serf.event_log.stored`.
"""

from gossip.wire.limits import U32_MAX
lazy from gossip.events import UserEvent

__all__ = ["AgeClock"]


class AgeClock:
    """The clock of births: local time, and all the seconds that local time omits.

    Attributes:
        stalled: the driver's time minus local time, at the last input.
        slept: the seconds of all suspensions, which the driver's time omits too.
    """

    def __init__(self) -> None:
        self.stalled = 0.0
        self.slept = 0.0

    def birth(self, age: float, now: float) -> float:
        """Return the birth of an event that is at least `age` seconds old at local time `now`."""
        return now + self.stalled + self.slept - age

    def milliseconds(self, event: UserEvent, now: float) -> int:
        """Return an event's age for the wire, rounded down."""
        age = (now + self.stalled + self.slept - event.born) * 1000
        return int(min(age, U32_MAX)) if age > 0 else 0
