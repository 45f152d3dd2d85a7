"""Decides who must confirm `Cluster.deliver` and a key operation.

The member list is not enough. It lacks some members that may run, and has some that cannot:

    the member                                          counts
    --------------------------------------------------  ---------------------------------------
    is listed as alive or failed                        yes
    has left                                            no; `early_leavers` has the exception
    was suspected at our join, and so is not listed     yes, until we hear that it has left
    is a worker of this host whose process has ended    no, however it is listed

A suspect that refutes is listed, and then answers like any other member. One that was forced to
leave just before our join still counts, because the join's state does not show that. The result is
then incomplete, which is the safe side. That ends with the push/pull that brings the leave, and at
the latest when the member list forgets the suspect.

An agent asks other members about such suspects instead; see `gossip.roster.roll_call`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from gossip.delivery.early_leavers import AWAY
from gossip.events import MemberStatus

if TYPE_CHECKING:
    from collections.abc import Callable

    from gossip.events import Member
    from gossip.view.insight import PoolInsight

__all__ = ["Participants"]


class Participants:
    """The members that count for one `gossip.Cluster`.

    Attributes:
        ended_siblings: returns the workers of this host whose process is known to have ended.
    """

    def __init__(
        self,
        pool: PoolInsight,
        unlisted_suspects: Callable[[], list[Member]],
        ended_siblings: Callable[[], set[str]],
    ) -> None:
        self._pool = pool
        self._unlisted_suspects = unlisted_suspects
        self.ended_siblings = ended_siblings

    def listed_as(self, status: MemberStatus) -> set[str]:
        """Return the listed members with this status that count."""
        names = {one.name for one in self._pool.members() if one.status is status}
        return names - self.ended_siblings()

    def suspects(self) -> set[str]:
        """Return the unlisted suspects that count."""
        return self._suspects_that_have_not_left() - self.ended_siblings()

    def owing_receipts(self, ended_at_firing: set[str]) -> list[str] | None:
        """Return the members to ask about an event. None means the listed ones, as usual.

        `ended_at_firing` is what `ended_siblings` returned before the event was fired. A sibling
        that has ended since then counts, because the event's handler may have crashed it.
        """
        ended = ended_at_firing | self._ended_before_join()
        suspects = self._suspects_that_have_not_left()
        if not ended and not suspects:
            return None
        listed = [one.name for one in self._pool.members() if one.status not in AWAY]
        return [name for name in (*listed, *sorted(suspects)) if name not in ended]

    def _suspects_that_have_not_left(self) -> set[str]:
        names = (one.name for one in self._unlisted_suspects())
        return {name for name in names if not self._pool.leave_announced(name)}

    def _ended_before_join(self) -> set[str]:
        """Return the ended siblings among the old failures, which may arrive after a firing."""
        node = self._pool.node
        failed = node.members.with_status(MemberStatus.FAILED)
        old = {one.info.name for one in failed if node.failures.is_old(one.info.name)}
        return old & self.ended_siblings() if old else set()
