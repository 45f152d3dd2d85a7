"""Ends a query early once all expected replies have arrived."""

from __future__ import annotations

from typing import TYPE_CHECKING

from gossip.events import MemberStatus, QueryAck
from gossip.patterns import compile_pattern, searches

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Mapping, Sequence

    from agent.agent import Agent
    from gossip.api.queries import QueryReplies
    from gossip.events import QueryReply

__all__ = ["Expected"]


class Expected:
    """Tracks which replies to a query are still missing.

    Every live member that the query selects is expected to answer, this node only if it has a
    handler. Other members do not announce their handlers, so one without a handler keeps the query
    open until its deadline.

    Args:
        agent: the sender.
        name: the name of the query.
        nodes: the selected members, alive or not; empty for all.
        tags: regular expressions that the members' tags must match.
        acks: also expect an ack from every selected member.
    """

    def __init__(
        self,
        agent: Agent,
        name: str,
        *,
        nodes: Sequence[str] = (),
        tags: Mapping[str, str] | None = None,
        acks: bool = False,
    ) -> None:
        patterns = {tag: compile_pattern(text) for tag, text in (tags or {}).items()}
        members = agent.cluster.members()
        asked = set(nodes) or {one.name for one in members if one.status is MemberStatus.ALIVE}
        asked -= {
            one.name
            for one in members
            if not all(searches(p, one.tags.get(tag, "")) for tag, p in patterns.items())
        }
        self._acks = set(asked) if acks else set()
        self._answers = asked if agent.may_answer(name) else asked - {agent.config.node_name}

    async def read(self, replies: QueryReplies) -> AsyncIterator[QueryReply]:
        """Yield replies as they arrive, and close the query once none is missing."""
        if self._complete:
            replies.close()
        async for reply in replies:
            (self._acks if isinstance(reply, QueryAck) else self._answers).discard(reply.node)
            if self._complete:
                replies.close()
            yield reply

    @property
    def _complete(self) -> bool:
        return not self._acks and not self._answers
