"""Ends the `silence_grace` of a member that this node has forced to leave.

A force-leave only makes a member LEAVING, until it is declared dead. So this node gives its suspicion
the timeout without a grace, and the others believe the verdict. Here the grace is 600 s, and that
timeout 4 s:

    A sees                                  A lists B as   leave intents sent
    its force-leave of B, whom C suspects   leaving        1
    3 s pass                                leaving        1
    2 s pass                                left           2
    4 s pass                                left           3

The verdict looks like the end of a voluntary leave (rule 5), so the second intent removes the
departure (rule 16). The third follows one timeout later, in case the second overtook the verdict.
A refutation, a farewell or a return cancels the repeats.

The wait is bounded: a suspicion runs out, and rule 29 undoes the leave of a member that answers.
"""

from dataclasses import dataclass
from functools import partial
lazy from collections.abc import Callable

from gossip.events import MemberStatus
from gossip.swim.members import Status
from gossip.swim.suspicion import usual_bounds
lazy from gossip.serf.status.members import MemberRegistry
lazy from gossip.swim.members import Record
lazy from gossip.swim.membership import Membership

__all__ = ["ForcedLeaves"]


@dataclass(slots=True)
class _Request:
    """A force-leave. Only a running member can raise its `incarnation` after it."""

    record: Record
    incarnation: int
    prune: bool


class ForcedLeaves:
    """The force-leaves of one node that wait for a verdict, at most one per member.

    Args:
        repeat: sends the leave intent again, given the name, whether to prune, and the time.
    """

    def __init__(
        self,
        membership: Membership,
        members: MemberRegistry,
        repeat: Callable[[str, bool, float], None],
    ) -> None:
        self._membership = membership
        self._members = members
        self._repeat = repeat
        self._waiting: dict[str, _Request] = {}

    def follow(self, name: str, now: float, *, prune: bool) -> None:
        """Follow a new force-leave, if `silence_grace` exceeds the usual minimum suspicion timeout."""
        membership, config = self._membership, self._membership.config
        record = membership.table.get(name)
        if record is None or record.gone or name == config.name:
            return
        if config.silence_grace <= self._usual_suspicion():
            return
        if earlier := self._waiting.get(name):
            prune = prune or (earlier.prune and not _has_refuted(earlier))
        else:
            membership.timers.call_at(now, partial(self._check, name))
        self._waiting[name] = _Request(record, record.incarnation, prune)

    def _check(self, name: str, now: float) -> None:
        membership, request = self._membership, self._waiting[name]
        member = self._members.get(name)
        is_leaving = member is not None and member.status is MemberStatus.LEAVING
        if is_leaving and not _has_refuted(request):
            if name in membership.suspicions:
                membership.suspicions.end_grace(name, len(membership.table), now)
            again = partial(self._check, name)
            membership.timers.call_at(now + membership.config.gossip_interval, again)
            return
        del self._waiting[name]
        if self._is_removed(request):
            self._repeat(name, request.prune, now)
            again = partial(self._repeat_last, request)
            membership.timers.call_at(now + self._usual_suspicion(), again)

    def _repeat_last(self, request: _Request, now: float) -> None:
        if self._is_removed(request):
            self._repeat(request.record.info.name, request.prune, now)

    def _is_removed(self, request: _Request) -> bool:
        """Whether the member was declared dead without a refutation, and has not been back."""
        if request.record.status is not Status.DEAD or _has_refuted(request):
            return False
        member = self._members.get(request.record.info.name)
        return member is None or member.status is MemberStatus.LEFT

    def _usual_suspicion(self) -> float:
        shortest, _ = usual_bounds(self._membership.config, len(self._membership.table))
        return shortest


def _has_refuted(request: _Request) -> bool:
    """Whether the member has refuted a suspicion since the request, which it may have missed."""
    return request.record.incarnation != request.incarnation
