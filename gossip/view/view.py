"""Read access to a pool's state, and waiting for changes."""

from collections import Counter
from functools import cached_property
from operator import index
from typing import Any, overload
lazy from collections.abc import Callable, Mapping

from gossip.delivery.argument_warnings import warn_if_silent
from gossip.delivery.event_feed import EventFeed, LogSubscription
from gossip.delivery.subscriptions import Subscription
from gossip.driver.member_log import MemberLog
from gossip.driver.stalls import StallLog
from gossip.errors import GossipError
from gossip.events import MemberStatus, MemberSuspected
from gossip.swim.detection.tcp_only import some_of
from gossip.swim.evidence import State, Suspected
from gossip.swim.meter import Meter
from gossip.system.machine import Machine
from gossip.system.waiters import Changes
from gossip.telemetry import Telemetry, collect
from gossip.view.own_failures import OwnFailures
from gossip.wire.address import join_host_port
from gossip.wire.serf import LeaveIntent
lazy from gossip.config import Config
lazy from gossip.events import Event, EventsMissed, Member, OptInEvent, UserEvent
lazy from gossip.serf.coordinates import Coordinate
lazy from gossip.serf.node import Node
lazy from gossip.swim.evidence import Change, Path
lazy from gossip.view.owners import Owners
lazy from gossip.view.timeline import Timeline
lazy from gossip.wire.address import Address

__all__ = ["UDP_UNREACHABLE", "PoolView"]

UDP_UNREACHABLE = "UDP unreachable"
"""The ``degraded`` value in `PoolView.stats` when members answer only over TCP."""
NAMES_IN_STATS = 32
"""Most member names listed in one statistic. The rest are counted."""


class PoolView:
    """The read-only part of a `gossip.Cluster`."""

    # Of the class, so that it hides no method of a subclass.
    log_members = True
    """Whether to log the start and each change of status. The agent has lines of its own."""

    def __init__(self, config: Config, feed: EventFeed | None = None) -> None:
        self.config = config
        """The pool's settings."""
        self.log_stalls = True
        """Whether to warn about stalls. One member per event loop is enough."""
        self.feed = feed or EventFeed()
        """Reads the log of user events from a cursor."""
        self._stalls = StallLog(config.name)
        self._member_log = MemberLog()
        self._own_failures: OwnFailures | None = None
        self._stats: Counter[str] = Counter()  # the driver's counters; the node has its own
        self._node: Node | None = None
        self._timeline: Timeline | None = None
        self._machine = Machine()
        self._meter = Meter()
        self._published = 0  # the last change that was checked for a suspicion
        self._unwell_since: float | None = None
        self._journal_changes = Changes(lambda: self.changes_version)
        self._members_changes = Changes(lambda: self.members_version)
        self._coordinates_changes = Changes(lambda: self.coordinates_version)
        self._incarnation_changes = Changes(lambda: self.incarnation)
        self._subscriptions: list[Subscription[Any]] = []
        self._closed = False

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.config.name} {self._state()}>"

    def _state(self) -> str:
        """Summarize the address and member count for `repr`."""
        if self._node is None:
            return "closed" if self._closed else "not started"
        address = join_host_port(*self.local_address)
        if self._closed:
            return f"{address}, closed"
        alive, known = self._node.members.counts[MemberStatus.ALIVE], len(self._node.members)
        return f"{address}, {alive} of {known} members alive"

    @property
    def local_address(self) -> Address:
        """The advertised IP address and port."""
        return self.node.membership.own.info.address

    @property
    def node(self) -> Node:
        """The state machine inside. Change it only through the `Cluster`.

        It is internal: its methods, and the objects behind it, may change in any release.
        """
        if self._node is None:
            raise GossipError("the cluster has not been started")
        return self._node

    def members(self) -> list[Member]:
        """Return all known members, including those that failed or left."""
        return self.node.members.views()

    def member(self, name: str) -> Member | None:
        """Return the member with this name, or None."""
        members = self.node.members
        member = members.get(name)
        return None if member is None else members.view(member)

    def owner(self, key: str | bytes, *, tags: Mapping[str, str] | None = None) -> Member | None:
        """Return the live member that owns a key, or None if no live member has these tags.

        Members with the same view agree, and when a member goes, only its keys move. The two sides
        of a partition each choose an owner, so work that must never have two needs a lock.

        Args:
            key: any text or bytes. Text is the same key as its UTF-8.
            tags: choose only among the members whose tags have exactly these values.
        """
        found = self._owners.find(key, 1, tags)
        return found[0] if found else None

    def owners(
        self, key: str | bytes, count: int, *, tags: Mapping[str, str] | None = None
    ) -> list[Member]:
        """Return up to `count` members: a key's `owner`, then those that would take over in turn.

        Raises:
            ValueError: `count` is negative.
        """
        if index(count) < 0:
            raise ValueError(f"count {count} is negative")
        return self._owners.find(key, count, tags)

    @cached_property
    def _owners(self) -> Owners:
        return Owners(self.node.members, self._stats)

    def leave_announced(self, name: str) -> bool:
        """Whether the pool recently said that a member left, which this node has never listed."""
        intent = self.node.intents.early.get(name)
        return isinstance(intent, LeaveIntent) and self.member(name) is None

    def local_member(self) -> Member:
        """Return this node's own member entry."""
        own = self.member(self.config.name)
        assert own is not None  # noqa: S101 - it is added at the start and never reaped
        return own

    @property
    def rejoining(self) -> bool:
        """Whether this node is alone and its snapshot lists peers to rejoin."""
        return self.node.rejoining

    @property
    def members_version(self) -> int:
        """A number that grows with every change of `members`."""
        return self.node.members.version

    async def members_changed(self, version: int) -> int:
        """Return `members_version` once it differs from `version` or the cluster closes."""
        return await self._members_changes.wait(version)

    @property
    def incarnation(self) -> int:
        """A number that grows when this node refutes an accusation or changes its tags."""
        return self.node.membership.own.incarnation

    async def incarnation_changed(self, incarnation: int) -> int:
        """Return `incarnation` once it differs from the given one or the cluster closes."""
        return await self._incarnation_changes.wait(incarnation)

    @property
    def coordinate(self) -> Coordinate | None:
        """Our network coordinate; None when `Config.coordinates` is off."""
        return self.coordinate_of(self.config.name)

    def coordinate_of(self, name: str) -> Coordinate | None:
        """Return a member's coordinate as of our last probe, or our own coordinate.

        `gossip.distance` estimates the round trip between two coordinates. The result is None if
        either side has coordinates off, or the member is unknown or has not answered a probe yet.
        """
        coordinates = self.node.coordinates
        return coordinates.of(name) if coordinates else None

    def coordinates(self) -> dict[str, Coordinate]:
        """Every coordinate that is known, by the member's name, our own included."""
        coordinates = self.node.coordinates
        return coordinates.all() if coordinates else {}

    @property
    def coordinates_version(self) -> int:
        """A number that grows with every change of `coordinates`, and of `members`."""
        coordinates = self.node.coordinates
        return coordinates.version if coordinates else self.members_version

    async def coordinates_changed(self, version: int) -> int:
        """Return `coordinates_version` once it differs from `version` or the cluster closes."""
        return await self._coordinates_changes.wait(version)

    def changes(self, since: int = 0) -> list[Change]:
        """Return the status changes numbered above `since`, oldest first. 4,096 are kept.

        `gossip.explain` makes sentences of a change and its evidence.
        """
        return self.node.journal.since(since)

    @property
    def changes_version(self) -> int:
        """The number of the newest change."""
        return self.node.journal.number

    async def changed(self, version: int) -> int:
        """Return `changes_version` once it differs from `version` or the cluster closes."""
        return await self._journal_changes.wait(version)

    def paths(self) -> dict[str, Path]:
        """Return how each member answered our last probe. Members not yet probed are missing.

        A path is ``direct``, ``relayed``, ``tcp`` or ``none``.
        """
        return dict(self.node.journal.paths)

    def suspects(self) -> dict[str, Suspected]:
        """Return the members under suspicion by name. `members` lists them as alive."""
        membership, now = self.node.membership, self._clock()
        journal = membership.journal
        return {
            name: Suspected(case.accusers, max(membership.suspect_deadline(name) - now, 0.0))
            for name, case in journal.cases.items()
            if journal.state(name) is State.SUSPECT
        }

    def telemetry(self) -> Telemetry:
        """Return counters, gauges and samples for metrics."""
        lasted = 0.0 if self._unwell_since is None else self._clock() - self._unwell_since
        suspects = len(self.suspects())
        return collect(self.node, self._meter, self._stats, suspects=suspects, score_lasted=lasted)

    def stats(self) -> dict[str, str]:
        """Serf's statistics, what is degraded, and every counter that is not zero.

        ``degraded`` is empty, or `UDP_UNREACHABLE`; then ``udp_unreachable_members`` names those
        that answer over TCP only.

        Calls count in ``asks_made``, ``asks_failed`` and, for the retries of `ask_owner`,
        ``asks_retried``. The called member counts the requests that it accepts in ``asks_received``,
        those that it refuses as too many in ``asks_refused_busy``, and those that it drops as too old
        in ``asks_expired``. ``handlers_failed`` and ``handlers_timed_out`` count handlers of any kind
        that raised an exception, or missed their deadline.

        ``data_fetches`` and ``data_evicted`` count the fetches of `data_of`, and the values that its
        cache drops. ``owner_selections_dropped`` grows if lookups of owners use more than 64 sets of
        tags.
        """
        node = self.node
        membership, counts = node.membership, node.members.counts
        tcp_only = membership.prober.tcp_only.names()
        values = {
            "members": len(node.members),
            "failed": counts[MemberStatus.FAILED],
            "left": counts[MemberStatus.LEFT],
            "health_score": membership.awareness.score,
            "member_time": node.member_clock.time,
            "event_time": node.event_clock.time,
            "query_time": node.query_clock.time,
            "intent_queue": len(membership.dissemination.intents),
            "event_queue": len(membership.dissemination.events),
            "query_queue": len(membership.dissemination.queries),
            "encrypted": "true" if node.keyring else "false",
            "coordinate_resets": node.coordinates.resets if node.coordinates else 0,
            "degraded": UDP_UNREACHABLE if tcp_only else "",
            "udp_unreachable_members": some_of(tcp_only, NAMES_IN_STATS),
        }
        counters = sorted((self._stats + node.stats).items())
        return {name: str(value) for name, value in [*values.items(), *counters]}

    @overload
    def subscribe(
        self,
        *,
        limit: int = ...,
        on_missed: Callable[[], None] | None = ...,
        kinds: None = None,
    ) -> Subscription[Event]: ...

    @overload
    def subscribe[Kind: Event | OptInEvent, OtherKind: Event | OptInEvent](
        self,
        *,
        limit: int = ...,
        on_missed: Callable[[], None] | None = ...,
        kinds: tuple[type[Kind], type[OtherKind]],
    ) -> Subscription[Kind | OtherKind]: ...

    @overload
    def subscribe[Kind: Event | OptInEvent](
        self,
        *,
        limit: int = ...,
        on_missed: Callable[[], None] | None = ...,
        kinds: tuple[type[Kind], ...],
    ) -> Subscription[Kind]: ...

    @overload
    def subscribe(self, *, after: str) -> Subscription[UserEvent | EventsMissed]: ...

    @overload
    def subscribe[Kind: Event | OptInEvent](
        self,
        *,
        after: str,
        limit: int = ...,
        on_missed: Callable[[], None] | None = ...,
        kinds: tuple[type[Kind], ...],
    ) -> Subscription[Kind | EventsMissed]: ...

    def subscribe(
        self,
        *,
        limit: int = 1024,
        on_missed: Callable[[], None] | None = None,
        kinds: tuple[type[Any], ...] | None = None,
        after: str | None = None,
    ) -> Subscription[Any]:
        """Subscribe to member events, user events and queries until the cluster closes.

        Args:
            limit: events buffered for a slow consumer. A `Gap` reports any overflow.
            on_missed: called each time an event is dropped.
            kinds: event classes to deliver, or None for all. Others do not wake the consumer.
                `MemberSuspected`, `DeclaredFailed`, `EventsMissed` and `OldFailure` must be named.
            after: read the log instead, after an entry's ``cursor``, from the oldest entry with
                ``"oldest"`` or ``""``, or after the newest with ``"now"``. Its events are not
                coalesced, and `EventsMissed` is always delivered. Other classes must be named in
                `kinds`.

        Raises:
            LimitError: `limit` is below 1.
            CursorError: `after` is malformed.
        """
        remove = self._subscriptions.remove
        if after is None:
            subscription = Subscription[Any](limit, remove, on_missed, kinds)
        else:
            subscription = LogSubscription(
                self.feed, after, limit, remove, on_missed=on_missed, kinds=kinds
            )
        warn_if_silent(subscription, reads_log=after is not None)
        self._subscriptions.append(subscription)
        if self._closed:
            subscription.close()
        return subscription

    def _clock(self) -> float:
        return self._machine.clock()

    def _publish_suspicions(self, until: int) -> None:
        """Publish the suspicions up to a change's number, to keep them in order with events."""
        journal = self.node.journal
        while self._published < until:
            self._published += 1
            change = journal.get(self._published)
            if change and change.after is State.SUSPECT and (member := self.member(change.member)):
                for subscription in self._subscriptions:
                    subscription.publish(MemberSuspected(member, change))

    def _report_absence(self) -> None:
        """Tell the program about a stall, and about a failure that others declared."""
        if self.log_stalls:
            self._stalls.note_turn(self.node.next_timeout(), self._clock())
        if self._own_failures is None:
            self._own_failures = OwnFailures(self.node, self._clock)
        if failure := self._own_failures.take():
            for subscription in self._subscriptions:
                subscription.publish(failure)

    def _check_changes(self) -> None:
        self._log_changes()
        self._report_absence()
        self._members_changes.check()
        self._coordinates_changes.check()
        self._incarnation_changes.check()
        if not self.node.membership.awareness.score:
            self._unwell_since = None
        elif self._unwell_since is None:
            self._unwell_since = self._clock()

    def _log_changes(self) -> None:
        if self.log_members and self._node is not None:
            self._member_log.write(self._node)

    def _close_changes(self) -> None:
        self._log_changes()
        self._members_changes.close()
        self._coordinates_changes.close()
        self._incarnation_changes.close()
        self._journal_changes.close()
