"""Remembers the workers whose turn in a rollout ended without a handler's run.

A job that joins for a second gets a turn like any member. Once it has left, nobody can ask it what
became of that turn, so a resumed rollout would take it for a member that the event has stopped. Only
the agent that saw the receipt knows better, and only until it restarts.
"""

__all__ = ["IdleWorkers"]

MAX_WORKERS = 4096
"""The turns that are remembered. The oldest is forgotten first."""


class IdleWorkers:
    """Those workers, by the ID of their rollout."""

    def __init__(self) -> None:
        self._turns: dict[tuple[str, str], None] = {}

    def add(self, rollout: str, worker: str) -> None:
        """Note that a worker has said that it runs no handler for its turn."""
        self._turns[rollout, worker] = None
        if len(self._turns) > MAX_WORKERS:
            del self._turns[next(iter(self._turns))]

    def has(self, rollout: str, worker: str) -> bool:
        """Whether a worker has said so."""
        return (rollout, worker) in self._turns
