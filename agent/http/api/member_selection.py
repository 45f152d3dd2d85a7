"""What the member list, the readiness probe and the scrape targets share: whom a read selects."""

import re
from operator import attrgetter
lazy from collections.abc import Hashable, Sequence

from agent.delivery.selectors import Selector, SelectorError
from agent.http.access import lists
from agent.http.error_responses import HttpError, refuse_stray_token
from agent.http.guard import Guard
lazy from agent.http.endpoint import Call
lazy from agent.pools.pool import Pool
lazy from gossip.events import Member

__all__ = [
    "EXACT_SELECTORS",
    "MEMBERS",
    "READS_MEMBERS",
    "MemberSelection",
    "positive_number",
    "refuse_if_list_is_blocked",
]

MEMBERS = "/v1/agent/members"
READS_MEMBERS = lists("node", attrgetter("name"))
EXACT_SELECTORS = ("where", "member")


class MemberSelection:
    """The members that ``?wan``, ``?where=`` and ``?member=`` select.

    Attributes:
        pool: None if the request is for the WAN pool, and this agent is outside it.
        names: the values of ``?member=``.
        tags: the values of ``?where=``, by key.
        key: equal for requests with the same conditions, for `Reply.version`.

    Raises:
        HttpError: 400 if a condition is malformed or empty.
    """

    def __init__(self, call: Call) -> None:
        where, names = call.all("where"), call.all("member")
        refuse_stray_token([*where, *names])  # first, because the other errors quote the value
        try:
            self._selector = Selector(where=where, members=names) if where or names else None
        except SelectorError as error:
            raise HttpError(400, str(error)) from None
        self.pool: Pool | None = call.agent.wan if call.get("wan") else call.agent.lan
        self.names = frozenset(names)
        self.tags = self._selector.where if self._selector else {}
        self.key: Hashable = frozenset(where), self.names

    def selects(self, member: Member) -> bool:
        """Whether a member meets the conditions."""
        return self._selector is None or self._selector.selects(member.name, member.tags)

    def candidates(self, pool: Pool) -> list[Member]:
        """Return members that include all which meet the conditions, without a pass over the pool."""
        return pool.cluster.internals.member_index.candidates(self.names, self.tags)

    def among(self, members: Sequence[Member]) -> Sequence[Member]:
        """Return the members that meet the conditions."""
        return members if self._selector is None else list(filter(self.selects, members))


def refuse_if_list_is_blocked(call: Call) -> None:
    """Raise `HttpError` if ``block_endpoints`` covers the member list, whose data a route reveals."""
    Guard.of(call.agent.config).check_path(MEMBERS)


def positive_number(call: Call, name: str, *, most: int) -> int:
    """Return the value of a parameter. Raise `HttpError` unless it is one number up to `most`."""
    text = call.get(name)
    is_number = re.fullmatch("[0-9]{1,18}", text) and set(call.all(name)) == {text}
    if not (is_number and 1 <= int(text) <= most):
        raise HttpError(400, f"Invalid {name}: it must be one number from 1 to {most}")
    return int(text)
