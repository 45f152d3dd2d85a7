"""The queries that one client of Serf's RPC has received and may still answer."""

from agent.rpc.command_error import RpcError
lazy from gossip.events import QueryReceived

__all__ = ["PendingQueries"]

MAX_PENDING = 512
"""Limit on unanswered queries per client. Beyond it the oldest is dropped."""
ID_UNKNOWN = "No pending queries matching ID"


class PendingQueries:
    """The unanswered queries delivered to one client, by their per-client IDs."""

    def __init__(self) -> None:
        self._queries: dict[int, QueryReceived] = {}
        self._last = 0

    def add(self, query: QueryReceived) -> int:
        """Store a query and return its ID for this client."""
        if len(self._queries) >= MAX_PENDING:
            del self._queries[next(iter(self._queries))]
        self._last += 1
        self._queries[self._last] = query
        return self._last

    def take(self, id: int) -> QueryReceived:  # noqa: A002 - Serf's word
        """Remove and return a query. Raise `RpcError` if the ID is unknown."""
        query = self._queries.pop(id, None)
        if query is None:
            raise RpcError(ID_UNKNOWN)
        return query
