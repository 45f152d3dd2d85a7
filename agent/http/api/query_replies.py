"""Ends a query early once all expected replies have arrived, and judges its result."""

from typing import Any
lazy from collections.abc import AsyncIterator, Mapping, Sequence

from gossip.events import MemberStatus, QueryAck
from gossip.patterns import compile_pattern, searches
from gossip.wire.query_outcome import QueryState
lazy from gossip.calls.queries import QueryReplies
lazy from gossip.events import Member, QueryReply
lazy from gossip.wire.query_outcome import QueryOutcome

__all__ = ["Expected"]

_NO_ANSWER_NEEDED = {QueryState.NO_HANDLER, QueryState.NO_ANSWER}


class Expected:
    """Tracks which replies to a query are still missing.

    Every live member that the query selects is expected to answer, or to report why it does not.
    Serf and Consul report nothing, so one of them without a handler keeps the query
    open until its deadline.

    Args:
        members: all known members.
        nodes: the selected members, alive or not; empty for all.
        tags: regular expressions that the members' tags must match.
        acks: also expect an ack from every selected member.
    """

    def __init__(
        self,
        members: Sequence[Member],
        nodes: Sequence[str],
        tags: Mapping[str, Sequence[str]],
        *,
        acks: bool,
    ) -> None:
        patterns = [(tag, compile_pattern(text)) for tag in tags for text in tags[tag]]
        alive = {one.name for one in members if one.status is MemberStatus.ALIVE}
        self._asked = (set(nodes) or alive) - {
            one.name
            for one in members
            if not all(searches(p, one.tags.get(tag, "")) for tag, p in patterns)
        }
        self._down = self._asked - alive
        self._wants_acks = acks
        self._missing = set(self._asked)
        self._acked: set[str] = set()
        self._answered: set[str] = set()
        self._outcomes: Mapping[str, QueryOutcome] = {}

    async def read(self, replies: QueryReplies) -> AsyncIterator[QueryReply]:
        """Yield replies as they arrive, and close the query once none is missing."""

        def update(member: str) -> None:
            if self._is_done(member):
                self._missing.discard(member)
            if not self._missing:
                replies.close()

        self._outcomes, replies.on_outcome = replies.outcomes, update
        if not self._missing:
            replies.close()
        async for reply in replies:
            (self._acked if isinstance(reply, QueryAck) else self._answered).add(reply.node)
            update(reply.node)
            yield reply

    def verdict(self, *, is_truncated: bool) -> dict[str, Any]:
        """Return ``Outcomes``, which omits members that simply answered, and ``Problem``."""
        members = sorted({*self._asked, *self._acked, *self._answered, *self._outcomes})
        states = {member: self._state(member) for member in members}
        if is_truncated:  # the missing replies were not waited for
            states = {m: state for m, state in states.items() if self._has_failed(m)}
        outcomes = [
            {
                "From": member,
                "State": state,
                "Exit": self._outcomes[member].exit if member in self._outcomes else None,
            }
            for member, state in states.items()
            if state != "answered"
        ]
        problem = "too many answers to collect" if is_truncated else self._problem(states)
        return {"Outcomes": outcomes, "Problem": problem}

    def _reported(self, member: str) -> QueryState | None:
        return self._outcomes[member].state if member in self._outcomes else None

    def _has_failed(self, member: str) -> bool:
        return member in self._outcomes and self._outcomes[member].state.is_failure

    def _is_done(self, member: str) -> bool:
        state = self._reported(member)
        if state is QueryState.RUNNING or (self._wants_acks and member not in self._acked):
            return False
        return member in self._answered or state in _NO_ANSWER_NEEDED or self._has_failed(member)

    def _state(self, member: str) -> str:
        state = self._reported(member)
        if member in self._answered and not self._has_failed(member):
            return "answered"
        if state is QueryState.ANSWERED:
            return "lost"
        if state is not None and state is not QueryState.PASSED_ON:
            return state.name.lower().replace("_", "-")
        if state is None and member not in self._acked:
            if member in self._down:
                return "down"
            if self._wants_acks:
                return "silent"
        return "unknown"

    def _problem(self, states: Mapping[str, str]) -> str:
        found = list(states.values())
        if not found:
            return "no member matches"
        if set(found) == {"no-handler"}:
            return "no member has a handler"
        counts = {
            "a handler failed on": sum(map(self._has_failed, states)),
            "a handler was still running at the deadline on": found.count("running"),
            "no reply from": sum(map(found.count, ("silent", "down", "lost"))),
        }
        return "; ".join(
            f"{text} {count} of {len(found)} members" for text, count in counts.items() if count
        )
