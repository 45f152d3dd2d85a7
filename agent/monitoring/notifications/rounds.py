"""Numbers the deliveries under an incident ID, which can recur: all power cuts share one.

A *round* lasts until a `resolved` is delivered. An ID's *position* says how far its receiver is:

    0 --open--> 1 --resolved--> 2 --open--> 3 --resolved--> 4 ...

A `resolved` without an `open` is a whole round. Agents keep the highest position that any of them
knows, so a newcomer catches up with one answer. Dates cannot do this job: an agent that boots with
a slow clock makes an old delivery look new to all.

A file of 0.9.0 has no positions, only the time at which each state was last delivered. Such a time
implies the first round.
"""

from agent.monitoring.notifications.election import key_of
lazy from agent.monitoring.notifications.election import SenderElection

__all__ = ["Rounds", "position_key"]


def position_key(incident_id: str) -> bytes:
    """Return the key under which agents ask for a position."""
    return key_of(incident_id, "position")


def _own_key(incident_id: str) -> bytes:
    """Return the key of the last round that this agent has seen end. It is never sent."""
    return key_of(incident_id, "own round")


def _posted_key(incident_id: str) -> bytes:
    """Return the key of the last round whose `open` this agent has posted. It is never sent."""
    return key_of(incident_id, "posted round")


class Rounds:
    """Counts how often each incident ID has been opened and resolved at one webhook receiver.

    An ID can recur, so "a `resolved` was delivered" may be about an earlier incident. A round is
    one use of the ID, up to the delivery of its `resolved`. `WebhookOutbox` asks this class which
    round is open and which have ended, so that it neither repeats another agent's message nor drops
    a new one as a repeat.

    The class has no state of its own. It keeps its counters in `SenderElection.numbers`, and the
    election exchanges the positions (see the module's docstring) with other agents.
    """

    def __init__(self, election: SenderElection) -> None:
        self._election = election

    def ended(self, incident_id: str) -> int:
        """Return the number of rounds that have ended."""
        return self._position(incident_id) // 2

    def open_round(self, incident_id: str) -> int | None:
        """Return the number of the round that awaits its end, if there is one. The first is 1."""
        ended, is_open = divmod(self._position(incident_id), 2)
        return ended + 1 if is_open else None

    def note_delivery(self, incident_id: str, *, is_open: bool) -> None:
        """Advance the ID's position for an `open` or a `resolved` that this agent has posted.

        For an `open`, also record its round for `is_over`. Call this before `SenderElection.note`
        records the delivery's time. A recorded time implies a position too, so the first `resolved`
        would otherwise end two rounds.
        """
        position = 2 * self.ended(incident_id) + (1 if is_open else 2)
        self._election.note_number(position_key(incident_id), position)
        if open_round := self.open_round(incident_id):
            self._election.note_number(_posted_key(incident_id), open_round)

    def is_over(self, incident_id: str, number: int) -> bool:
        """Return True if the counters prove that the `resolved` of round `number` was delivered.

        That is so once at least `number` rounds have ended, with one exception. If `number` is the
        last round whose `open` this agent posted, and no round is open now, the result is False.
        The agent may have posted while it was cut off, under a number that the others had long
        ended, so the receiver may still show that alarm. The caller then decides by the delivery
        times.
        """
        is_ours = self._election.numbers.get(_posted_key(incident_id)) == number
        if is_ours and not self.open_round(incident_id):
            return False
        return self.ended(incident_id) >= number

    def note_own_end(self, incident_id: str) -> None:
        """Remember that an incident of this agent has had its end. Its next one needs another."""
        self._election.note_number(_own_key(incident_id), self.ended(incident_id))

    def has_new_end(self, incident_id: str) -> bool:
        """Tell whether a round has ended since `note_own_end`."""
        return self.ended(incident_id) > self._election.numbers.get(_own_key(incident_id), 0)

    def _position(self, incident_id: str) -> int:
        position = self._election.numbers.get(position_key(incident_id), 0)
        if key_of(incident_id, "resolved") in self._election.delivered:
            return max(position, 2)
        if key_of(incident_id, "open") in self._election.delivered:
            return max(position, 1)
        return position
