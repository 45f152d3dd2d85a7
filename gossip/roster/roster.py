"""Decides who counts as a member now, for events, rollouts, receipts and key operations.

The member list is not enough. It lacks some members that may run, and has some that cannot:

    the member                                    counts as                      input
    --------------------------------------------  -----------------------------  ---------
    is listed                                     its status in the list
    left before this one started or joined        away
    is a worker that has left                     no member, as it never
                                                  returns; away for a request
                                                  that names or repeats it
    is a sibling worker whose process has ended   no member, however listed      `ended`
    was suspected by the pool at this one's join  alive if it is vouched for,    `vouched`
                                                  and otherwise away
    is a peer that only this one's disk recalls   away, and *awaited* unless     `excused`
                                                  it is excused
    is awaited by another, and this one is new    away, and *awaited*            `told`

A member that is alive or failed owes a receipt, and an away one does not. But one that leaves after
the firing still does (`gossip.delivery.early_leavers`), and an away member receives an event that
selects by tag when it returns. A suspect that is vouched for is treated as a member that does not
answer, just as a member that lists it would treat it.

An awaited peer is sent events like an away member. But the snapshot does not show whether its machine
is slow or was replaced, so nothing that selects it can be confirmed: see `Roster.not_back`. That ends
with news of it, or when it is presumed failed (`gossip.serf.status.awaited`). For a worker, it also
ends when its port shows that its process has ended (`gossip.joining.former_workers`).

The agent and the library differ only in the inputs:

* An agent asks other members first (`roll_call`). They vouch for suspects, and tell whom they await.
  A worker that they await counts only for keys, so that it does not fail the job of a new CI runner.
* A library member may live for less than a second, so it asks nobody (`own_roster`). The member that
  sent the join's state vouches for every suspect. One that was forced to leave just before the join
  therefore counts until a push/pull brings that news, which is the safe side.
* For an event, a library member awaits peers only after a crash or a power cut, and no workers. A short
  job never outlasts the wait, so a peer that the pool has forgotten would fail its runs for days. A key
  rotation awaits all of them after any restart, because it would lock them out.
* A library member excuses a former peer that the join's state lists as left. Serf and Consul tell no
  more than that. An agent awaits that peer too, since the report may be from before its last return.
* Only a worker has siblings, whose ports show it that they have ended.
"""

from dataclasses import replace
lazy from collections.abc import Callable, Collection, Iterable, Mapping

from gossip.delivery.early_leavers import AWAY
from gossip.events import MemberStatus
from gossip.serf.status.members import describe_member
from gossip.serf.tags import is_capable, is_our_kind, is_worker
from gossip.swim.addresses.claims import ID_TAG
from gossip.swim.evidence import State
lazy from gossip.events import Member
lazy from gossip.roster.pool import Pool
lazy from gossip.swim.members import NodeInfo

__all__ = [
    "AWAY",
    "SUSPECTED",
    "Roster",
    "left_within",
    "own_roster",
    "recorded_members",
    "recorded_status",
    "remaining_suspects",
]

ROUNDING = 2.0
"""Seconds by which the age of a departure may be too high. It is stored and sent in whole seconds."""
SUSPECTED = "the pool has suspected it since before this agent joined"


def own_roster(cluster: Pool, ended_at_firing: set[str] | None = None) -> Roster:
    """Return the members as this one knows them, without a question or a wait.

    For an event, pass the siblings that had ended before it was fired. One that has ended since then
    counts, because the event's handler may have crashed it.
    """
    internals = cluster.internals
    awaited = internals.awaited()
    excused = set(filter(cluster.leave_announced, awaited))
    if ended_at_firing is None:
        ended = internals.ended_siblings()
    else:
        ended = ended_at_firing | _ended_before_join(cluster)
        excused.update(name for name in awaited if is_worker(internals.unlisted_meta(name)))
        if not internals.follows_crash:
            excused = set(awaited)
    return Roster(cluster, remaining_suspects(cluster), ended=ended, excused=excused)


def _ended_before_join(cluster: Pool) -> set[str]:
    """Return the ended siblings among the old failures, which may arrive after a firing."""
    old = cluster.internals.old_failures()
    return old & cluster.internals.ended_siblings() if old else set()


def remaining_suspects(cluster: Pool) -> list[Member]:
    """Return the unlisted suspects, except those whose leave was announced since."""
    suspects = cluster.internals.unlisted_suspects()
    return [one for one in suspects if not cluster.leave_announced(one.name)]


def left_within(cluster: Pool, name: str, seconds: float) -> bool:
    """Whether a member that is away began to leave in the last `seconds`, of its own accord."""
    if departure := cluster.internals.departure(name):
        return departure.seconds - ROUNDING <= seconds
    gone_for = cluster.internals.seconds_since_gone(name)
    if change := cluster.last_changes().get(name):
        if change.before is State.FAILED:  # an operator has given it up, with force-leave
            return False
        if change.before is State.LEAVING:
            gone_for += change.lasted
    if recorded_status(cluster, name) is MemberStatus.LEFT:  # a witness may have corrected its date
        gone_for = max(gone_for, cluster.internals.age_of_late_end(name) - ROUNDING)
    return gone_for <= seconds


def recorded_members(
    cluster: Pool, counts_worker: Callable[[str], bool] = lambda _name: False
) -> list[Member]:
    """Return the listed members, and those that left before this one started.

    The former name of a renamed member is left out, since that member answers under its new one.
    So is a worker that has left, unless `counts_worker` is true for its name.
    To judge a result, use `Roster.members`, which also has the unlisted suspects.
    """
    members = cluster.members() + [departure.member for departure in cluster.internals.departures()]
    return [
        one
        for one in members
        if one.status is not MemberStatus.LEFT or not _is_over(cluster, one, counts_worker)
    ]


def _is_over(cluster: Pool, left: Member, counts_worker: Callable[[str], bool]) -> bool:
    """Whether a member that has left is none of the `recorded_members`."""
    if cluster.internals.member_index.has_live_node_id(left.tags.get(ID_TAG)):  # it was renamed
        return True
    return cluster.internals.is_worker(left.name) and not counts_worker(left.name)


def recorded_status(cluster: Pool, name: str) -> MemberStatus:
    """Return the status of one of the `recorded_members`, or `NONE` for any other name."""
    if member := cluster.member(name):
        return member.status
    return MemberStatus.LEFT if cluster.internals.departure(name) else MemberStatus.NONE


class Roster:
    """The members for one request. It tracks the member list, but does not repeat the roll call.

    Args:
        cluster: the member that judges.
        vouched: the unlisted suspects that count.
        told: the peers that other members await.
        ended: the workers of this host whose process is known to have ended.
        excused: the peers from before a restart that are not to be awaited.

    Attributes:
        lacks_failures: members that failed before the join were unknown at its creation, so no
            result covers the whole pool.
    """

    def __init__(
        self,
        cluster: Pool,
        vouched: Iterable[Member],
        told: Iterable[NodeInfo] = (),
        *,
        ended: Collection[str] = (),
        excused: Collection[str] = (),
    ) -> None:
        self._cluster = cluster
        self._ended = ended
        self._excused = excused
        self._told = {one.name: one for one in told}
        self.lacks_failures = cluster.internals.lacks_failures
        self._first_fired: tuple[bytes, int] | None = None
        self._vouched = {
            one.name: replace(one, status=MemberStatus.ALIVE)
            for one in vouched
            if one.name not in ended
        }
        self._metas = {name: cluster.internals.unlisted_meta(name) for name in self._vouched}

    def note_repeat(self, series: bytes, seq: int) -> None:
        """Note that the request repeats this event. The workers that have left since count again."""
        self._first_fired = series, seq

    def members(self, named: Collection[str] = ()) -> list[Member]:
        """Return the `recorded_members` and the `suspects`. A `named` worker counts even if it has left."""
        recorded = recorded_members(self._cluster, self._worker_test(named))
        return [one for one in recorded if one.name not in self._ended] + self.suspects()

    def member(self, name: str, named: Collection[str] = ()) -> Member | None:
        """Return one of the `members` without a walk over the others, or None."""
        cluster = self._cluster
        if name in self._ended:
            return None
        if self.is_suspect(name):
            return self._vouched[name]
        departure = cluster.internals.departure(name)
        member = departure.member if departure else cluster.member(name)
        if member is None or member.status is not MemberStatus.LEFT:
            return member
        return None if _is_over(cluster, member, self._worker_test(named)) else member

    def _worker_test(self, named: Collection[str]) -> Callable[[str], bool]:
        """Return the test whether a worker that has left still counts."""
        cluster = self._cluster
        age = cluster.internals.age_of(*self._first_fired) if self._first_fired else None

        def counts_worker(name: str) -> bool:
            return name in named or (age is not None and left_within(cluster, name, age))

        return counts_worker

    def suspects(self) -> list[Member]:
        """Return the unlisted suspects that count, as alive. An agent that lists them does the same."""
        return [one for name, one in self._vouched.items() if self.is_suspect(name)]

    def status_of(self, name: str) -> MemberStatus:
        """Return the status of one of the `members`, or `NONE` for any other name."""
        if name in self._ended:
            return MemberStatus.NONE
        if self.is_suspect(name):
            return MemberStatus.ALIVE
        return recorded_status(self._cluster, name)

    def listed_as(self, status: MemberStatus) -> set[str]:
        """Return the names of the `members` that the member list has with this status."""
        names = {one.name for one in self._cluster.members() if one.status is status}
        return names.difference(self._ended)

    def owing_receipts(self) -> list[str] | None:
        """Return the `members` to ask about a new event: all that are not away.

        None means the listed ones, which the core asks by itself. That saves a pass over the pool.
        """
        suspects = sorted(one.name for one in self.suspects())
        if not suspects and not self._ended:
            return None
        listed = [one.name for one in self._cluster.members() if one.status not in AWAY]
        return [name for name in listed if name not in self._ended] + suspects

    def owing_since(self, series: bytes, seq: int) -> list[str]:
        """Return the `members` to ask about an earlier event, which the request repeats.

        Those that have left since its firing owe a receipt too, because it may have stopped them.
        """
        self.note_repeat(series, seq)
        age = self._cluster.internals.age_of(series, seq)
        return [
            one.name
            for one in self.members()
            if one.status not in AWAY or left_within(self._cluster, one.name, age)
        ]

    def awaited(self) -> list[Member]:
        """Return the peers from before a restart that are not in `members`, as after a power cut."""
        told = [describe_member(one, MemberStatus.LEAVING) for one in self._told.values()]
        peers = {one.name: one for one in told + self._cluster.internals.awaited_members()}
        return self._not_among_members(
            [one for one in peers.values() if one.name not in self._excused]
        )

    def not_back(
        self, selects: Callable[[str, Mapping[str, str]], bool] = lambda _name, _tags: True
    ) -> list[str]:
        """Return the `awaited` peers that a deployment `selects` by their last names and tags, or all.

        While there is one, receipts are incomplete, a rollout waits, and ``-expect`` fails.
        """
        return sorted(one.name for one in self.awaited() if selects(one.name, one.tags))

    def unconfirmed(self) -> list[Member]:
        """Return the `awaited` peers, and the suspects that nobody vouches for. All are away."""
        suspects = self._not_among_members(self._cluster.internals.unlisted_suspects())
        return list({one.name: one for one in self.awaited() + suspects}.values())

    def remembers_peers(self) -> bool:
        """For a member that has not joined: whether its disk tells whom an event can select.

        After a plain leave, the disk still has the members that had failed or left, but not those
        that were alive. A selection among that remainder would omit every running member.
        """
        if self.awaited():
            return True
        has_all = all(map(self.status_of, self._cluster.internals.former_peers()))
        return has_all and len(self.members()) > 1

    def gives_receipts(self, name: str) -> bool:
        """Whether a listed member, or one of the `suspects`, supports receipts."""
        if self.is_suspect(name):
            return is_capable(self._metas[name])
        return self._cluster.gives_receipts(name)

    def cannot_confirm(self, name: str) -> bool:
        """Whether a member is known not to support receipts.

        False for an unlisted member that is not one of the `suspects`, because its support is
        unknown.
        """
        is_known = self.is_suspect(name) or self._cluster.member(name) is not None
        return is_known and not self.gives_receipts(name)

    def is_our_kind(self, name: str) -> bool:
        """Whether a member runs this software, whether it is listed or not."""
        internals = self._cluster.internals
        if self._cluster.member(name):
            return self._cluster.is_our_kind(name)
        told = self._told.get(name)
        meta = internals.unlisted_meta(name) or (told.meta if told else b"")
        return bool(internals.departure(name)) or is_our_kind(meta)

    def silence_of(self, name: str, observed: str) -> str:
        """Return why a member gave no report: the `observed` reason, or `SUSPECTED`.

        `SUSPECTED` replaces the reason for one of the `suspects`, because a call to an unlisted
        member only reports that the member is unknown.
        """
        return SUSPECTED if observed and self.is_suspect(name) else observed

    def is_suspect(self, name: str) -> bool:
        """Whether a member is one of the `suspects`. If so, ignore any stored retirement of it."""
        return name in self._vouched and not recorded_status(self._cluster, name)

    def _not_among_members(self, unlisted: list[Member]) -> list[Member]:
        return [one for one in unlisted if not self._is_accounted_for(one)]

    def _is_accounted_for(self, unlisted: Member) -> bool:
        """Whether it has ended, is one of the `members`, or is listed under a new name."""
        if unlisted.name in self._ended or self.status_of(unlisted.name):
            return True
        node_id = unlisted.tags.get(ID_TAG)
        return bool(node_id and self._cluster.internals.member_index.has_node_id(node_id))
