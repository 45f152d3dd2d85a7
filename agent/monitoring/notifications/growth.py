"""Tells whether an open incident has gained members since a webhook receiver last got it.

Agents share the `Incident.extent` of each delivered `open`, as one number. Names would not fit into
a query. Example: a and b see c and d cut off. a posts, and announces 2. Then e is cut off too, and
both queue the incident again. b wins the election, posts, and announces 3, so a drops its message.

An agent can learn of a delivery without an extent, for example if the other side of a cut has posted.
The agent then assumes that the receiver has what the agent saw at that time, and reports only further growth.
"""

from agent.monitoring.notifications.election import key_of
lazy from agent.monitoring.incidents.incident import Incident
lazy from agent.monitoring.notifications.election import SenderElection
lazy from agent.monitoring.notifications.rounds import Rounds

__all__ = ["GROWTH_INTERVAL", "Growth", "extent_key"]

GROWTH_INTERVAL = 30.0
"""Least seconds between two messages about one open incident. Members that come meanwhile share one."""
_PER_ROUND = 1 << 14
"""A number is its round times this, plus the extent. So each round outranks the earlier ones."""


def extent_key(incident: Incident) -> bytes:
    """Return the key under which agents ask for an extent. Each side of a cut counts the other."""
    return key_of(incident.id, "far extent" if incident.unreachable else "extent")


def _own_key(incident: Incident) -> bytes:
    """Return the key of the extent that this agent last took for delivered. It is never sent."""
    return key_of(incident.id, "own extent")


class Growth:
    """The delivered extents of one receiver. Like `Rounds`, it keeps them in the election's numbers."""

    def __init__(self, election: SenderElection, rounds: Rounds) -> None:
        self._election = election
        self._rounds = rounds

    def gained(self, incident: Incident) -> int:
        """Return by how many members an incident exceeds the last `open` of its round."""
        for key in (extent_key(incident), _own_key(incident)):
            number, extent = divmod(self._election.numbers.get(key, 0), _PER_ROUND)
            if number == self._rounds.open_round(incident.id):
                return max(_extent(incident) - extent, 0)
        return 0

    def note_post(self, incident: Incident) -> None:
        """Remember an `open` that this agent has posted. Call `Rounds.note_delivery` first."""
        self._note(extent_key(incident), incident)
        self.note_delivered(incident)

    def note_delivered(self, incident: Incident) -> None:
        """Remember an `open` that needs no post, because some agent has delivered it."""
        self._note(_own_key(incident), incident)

    def _note(self, key: bytes, incident: Incident) -> None:
        if incident.extent and (number := self._rounds.open_round(incident.id)):
            self._election.note_number(key, number * _PER_ROUND + _extent(incident))


def _extent(incident: Incident) -> int:
    return min(incident.extent, _PER_ROUND - 1)
