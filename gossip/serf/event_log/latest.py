"""Decides which event of a name is the latest, so that all members choose the same one.

The higher Lamport time wins, and among equal times the higher ID. Neither depends on the stamp or on
the order of arrival: the ID of a plain Serf event derives from its time, name and payload.

All events of a rollout count with the time and the ID of its start. Its later batches would
otherwise overtake a rollback.

Members can still disagree in two cases:

* One ID is fired at two agents, and neither has heard of the other's event. Each member keeps the first
  that it gets, and the two may have different Lamport times. Members then disagree about an event whose
  time lies between them, until the next event.
* All members lose their data, so the Lamport clock starts again. An agent that has kept only its
  progress files warns, and runs the new events. One that has kept everything raises the pool's clock
  when it joins, and may skip the events that were fired before that and not retained.
"""

from hashlib import blake2b
lazy from collections.abc import Iterable

lazy from gossip.consul_events import FiredEvent

__all__ = ["Latest", "Rank", "StoredLatest", "key_of", "rank_of"]

type Rank = tuple[int, str]
type StoredLatest = tuple[tuple[str, int, str], ...]
"""For each name: its hash, and the Lamport time and ID of its latest event. This is a stored format."""


class Latest:
    """The latest event of each name that one handler has run or is going to run."""

    def __init__(self, stored: StoredLatest = ()) -> None:
        self._ranks = {key: (ltime, ident) for key, ltime, ident in stored}

    def note(self, event: FiredEvent) -> None:
        """Note an event that waits for the handler. Noting it again changes nothing."""
        self.note_rank(event.name, rank_of(event))

    def note_rank(self, name: str, rank: Rank) -> None:
        """Note an event of which only the rank is known."""
        key = key_of(name)
        self._ranks[key] = max(rank, self._ranks.get(key, rank))

    def supersedes(self, event: FiredEvent) -> bool:
        """Whether a newer event of this name was noted, so that the handler must skip this one."""
        return bool(self.newer_than(event))

    def newer_than(self, event: FiredEvent) -> str:
        """Return the ID of the event or rollout that supersedes an event, or an empty string."""
        latest = self._ranks.get(key_of(event.name))
        return latest[1] if latest is not None and latest > rank_of(event) else ""

    def forget_from(self, ltime: int) -> bool:
        """Forget the events from a Lamport time on. Return whether there were any."""
        before = self._ranks
        self._ranks = {key: rank for key, rank in before.items() if rank[0] < ltime}
        return self._ranks != before

    def stored(self, names: Iterable[str]) -> StoredLatest:
        """Return what the next start must know about these names."""
        return tuple((key, *self._ranks[key]) for key in map(key_of, names) if key in self._ranks)


def rank_of(event: FiredEvent) -> Rank:
    """Return the Lamport time and the ID by which an event is ordered among those of its name."""
    if event.rollout is not None:
        return event.rollout.age, event.rollout.id
    return event.ltime, event.id


def key_of(name: str) -> str:
    """Return the hash under which a name is stored."""
    return blake2b(name.encode("utf-8", "surrogatepass"), digest_size=8).hexdigest()
