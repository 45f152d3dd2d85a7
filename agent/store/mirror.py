"""The committed state in memory. An engine updates it; readers never touch the engine's storage."""

lazy from collections.abc import Callable, Iterable

from agent.model.entries import (
    CheckEntry,
    KeyEntry,
    NodeEntry,
    ServiceEntry,
    SessionEntry,
    TokenEntry,
    folded,
)
from agent.store.catalog import Catalog
from agent.store.changes import Change, KeysRemoved, Removed, SessionEnded, TokenRemoved
from agent.store.keys import Keys
from agent.store.sessions import Sessions
from agent.store.tokens import Tokens
from agent.store.watch import ANY_WRITE, SESSIONS, TOKENS, Topic, Watch

__all__ = ["Mirror"]


class Mirror:
    """Catalog, keys, sessions and tokens at one index. `observe` is called with every change.

    Attributes:
        index: of the last write; 0 until the engine has loaded the state.
    """

    def __init__(self, observe: Callable[[Change], None]) -> None:
        self.index = 0
        self.catalog = Catalog()
        self.keys = Keys()
        self.sessions = Sessions()
        self.tokens = Tokens()
        self.watch = Watch()
        self._observe = observe
        self._known_since = 0

    def apply(self, index: int, changes: Iterable[Change]) -> None:
        """Apply the changes that lead to an index, and wake the queries that they affect."""
        self.index = index
        for change in changes:
            self.watch.changed(self._apply(change), index)
            self._observe(change)
        self.watch.wake(ANY_WRITE)

    def mark_all_changed(self) -> None:
        """Count every topic as changed by the last write, because its history is unknown.

        A new query with an older index then returns at once. Waiting queries keep waiting.
        """
        self._known_since = self.index
        self.watch.start_at(self.index)
        self.keys.start_at(self.index)

    def may_be_lost(self, topic: Topic, seen: int) -> bool:
        """Whether a client may have seen a write to a key that a restore has undone.

        A key keeps its modify index in a backup, so `mark_all_changed` cannot raise it.
        """
        return topic.kind == "key" and self.keys.index(topic.name) < seen < self._known_since

    def changed_at(self, topic: Topic) -> int:
        """Return the index of the last change to a topic."""
        match topic.kind:
            case "key":
                return self.keys.index(topic.name)
            case "prefix":
                return self.keys.tree_index(topic.name)
            case "session" | "sessions":
                return self.watch.index(SESSIONS)
            case _:
                return self.index if topic is ANY_WRITE else self.watch.index(topic)

    def reported_index(self, topic: Topic, seen: int) -> int:
        """Return ``X-Consul-Index`` for a client that has seen the index `seen`."""
        if topic.kind == "key" and (entry := self.keys.get(topic.name)):
            return entry.modify_index
        # As in Consul, a missing key reports the newest index. Other keys still do not wake it.
        is_missing = topic.kind == "key" or (
            topic.kind == "prefix" and self.keys.is_unused(topic.name)
        )
        index = self.keys.newest if is_missing else self.changed_at(topic)
        # A server that has restarted since may have reported a higher index for the same state.
        return seen if index < seen <= self.index else index

    def _apply(self, change: Change) -> Iterable[Topic]:
        """Apply one change and return the topics whose index `watch` has to record."""
        match change:
            case KeyEntry():
                self.keys.put(change)
                self.watch.wake_keys([change.key])
            case KeysRemoved():
                self.watch.wake_keys(self.keys.remove(change, self.index))
            case NodeEntry() | ServiceEntry() | CheckEntry() | Removed():
                return self.catalog.apply([change])
            case SessionEntry():
                self.sessions.put(change)
                return self._session_changed(change)
            case SessionEnded():
                return self._session_changed(self.sessions.remove(change.id))
            case TokenEntry():
                self.tokens.put(change)
                return [TOKENS]
            case TokenRemoved():
                self.tokens.remove(change.id)
                return [TOKENS]
        return ()

    def _session_changed(self, session: SessionEntry) -> list[Topic]:
        self.watch.wake(Topic("session", session.id))
        self.watch.wake(Topic("sessions", folded(session.node)))
        return [SESSIONS]
