"""What a member knows beyond the member list, for programs that explain or check a pool."""

from types import MappingProxyType
lazy from collections.abc import Mapping

from gossip.events import MemberStatus
from gossip.serf.queries.views import Views
from gossip.serf.tags import is_capable, is_our_kind
from gossip.swim.suspicion import suspicion_bounds
from gossip.view.view import PoolView
lazy from gossip.swim.claims import Claim
lazy from gossip.swim.evidence import Change, Path, State
lazy from gossip.swim.journal import Case
lazy from gossip.swim.outbox import Refusal

__all__ = ["PoolInsight"]


class PoolInsight(PoolView):
    """The evidence and the current limits of a `gossip.Cluster`. Nothing here changes its state."""

    _views: Views | None = None

    def is_our_kind(self, name: str) -> bool:
        """Whether a member runs this software, as an agent or as a library."""
        member = self.node.members.get(name)
        return member is not None and is_our_kind(member.info.meta)

    def gives_receipts(self, name: str) -> bool:
        """Whether a member can say what became of an event."""
        member = self.node.members.get(name)
        return member is not None and is_capable(member.info.meta)

    def count(self, status: MemberStatus) -> int:
        """Return how many members have this status."""
        return self.node.members.counts[status]

    def view_digest(self) -> bytes:
        """Return a hash of the alive members' names. Members that agree have the same one."""
        # Not the node's own instance: only recorded inputs may change the node's state.
        self._views = self._views or Views(self.node.state, self.node.queries)
        return self._views.digest()

    def gossip_keys(self) -> tuple[bytes, ...]:
        """Return this member's keys, the primary one first. Keep them secret.

        The result is empty without encryption.
        """
        keyring = self.node.keyring
        return keyring.keys if keyring else ()

    def suspicion_timeout(self) -> float:
        """Return the seconds that a fully confirmed suspicion lasts in a pool of this size."""
        return suspicion_bounds(self.config, len(self.node.membership.table))[1]

    def query_timeout(self) -> float:
        """Return the seconds that a query waits by default in a pool of this size."""
        return self.node.query_manager.default_timeout()

    # Evidence about one member

    def state_of(self, name: str) -> State:
        """Return a member's state. Unlike its status, this may be suspect."""
        return self.node.journal.state(name)

    def gone_for(self, name: str) -> float:
        """Return seconds since a member failed, left or began to leave; 0 if alive or unknown.

        As for reaping, the time for which this process has stalled since then does not count.
        """
        node = self.node
        member = node.members.get(name)
        if member is None or member.status is MemberStatus.ALIVE:
            return 0.0
        now, due = self._clock(), node.next_timeout()
        if due is not None and not self._closed:
            now = min(now, due)  # any later time may be a stall that the node has yet to notice
        # `driver_time` cannot convert `gone_at`: it gives no time before the end of the last stall.
        since_last_input = max(now - node.driver_time(node.local_time), 0.0)
        return max(node.local_time - member.gone_at + since_last_input, 0.0)

    def changes_of(self, name: str) -> list[Change]:
        """Return the kept changes of one member, oldest first."""
        return self.node.journal.of(name)

    def last_changes(self) -> Mapping[str, Change]:
        """Return a live view of each listed member's last change, even if `changes` has lost it."""
        return MappingProxyType(self.node.journal.latest)

    def path_to(self, name: str) -> Path | None:
        """Return how a member answered our last probe, or None before the first."""
        return self.node.journal.paths.get(name)

    def stalls(self) -> list[tuple[float, float]]:
        """Return the monotonic end and the seconds of this process's last stalls, oldest first."""
        return self.node.journal.stalls()

    def last_refusal(self) -> Refusal | None:
        """Return when and why this member last refused another, or was refused."""
        return self.node.membership.sender.last_refusal

    def failed_incarnation(self, name: str) -> int:
        """Return the incarnation at which a member failed, even unwitnessed; 0 if it is unknown."""
        entry = self.node.failures.table.get(name)
        return entry.version.incarnation if entry else 0

    def case_of(self, name: str) -> Case | None:
        """Return the evidence collected against a member since it was last well, if any."""
        return self.node.journal.cases.get(name)

    def accused_by(self, name: str) -> tuple[str, ...]:
        """Return the members that a suspect or failed member has accused meanwhile."""
        return self.node.journal.accused_by(name, self._clock())

    def troubled_accusers(self) -> dict[str, int]:
        """Return the members that keep accusing healthy ones, with their counts, worst first."""
        return self.node.journal.accusers.troubled(self._clock())

    def address_claim(self, name: str) -> Claim | None:
        """Return the claim of a process that wants a member's name at another address, if any."""
        return self.node.membership.transitions.claims.current(name, self._clock())

    # User events

    @property
    def first_event_time(self) -> int:
        """The Lamport time from which this member accepts events. A newcomer skips older ones."""
        return self.node.ring.min_time

    def missing_events(self, first: int, last: int) -> int:
        """Count the Lamport times in this range whose events could still arrive, and have not."""
        node = self.node
        return sum(1 for _ in node.ring.holes(first, last, node.event_clock.time))
