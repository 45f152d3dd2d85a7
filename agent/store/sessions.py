"""The mirror of the sessions."""

from agent.model.entries import SessionEntry, folded

__all__ = ["Sessions"]


class Sessions:
    """All sessions. IDs and node names are case-insensitive; lists are sorted by ID."""

    def __init__(self) -> None:
        self._entries: dict[str, SessionEntry] = {}
        self._by_node: dict[str, set[str]] = {}

    def __len__(self) -> int:
        return len(self._entries)

    def get(self, session_id: str) -> SessionEntry | None:
        """Return one session, or None."""
        return self._entries.get(session_id.lower())

    def all(self) -> list[SessionEntry]:
        """Return every session."""
        return [self._entries[id_] for id_ in sorted(self._entries)]

    def on_node(self, node: str) -> list[SessionEntry]:
        """Return the sessions of one node."""
        return [self._entries[id_] for id_ in sorted(self._by_node.get(folded(node), ()))]

    def put(self, session: SessionEntry) -> None:
        """Add a session."""
        self._entries[session.id] = session
        self._by_node.setdefault(folded(session.node), set()).add(session.id)

    def remove(self, session_id: str) -> SessionEntry:
        """Remove a session and return it."""
        session = self._entries.pop(session_id)
        node = folded(session.node)
        self._by_node[node].remove(session_id)
        if not self._by_node[node]:
            del self._by_node[node]
        return session
