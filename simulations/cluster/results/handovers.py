"""Decide whether the pool owes an event whose sender has left.

A member that ends in order gives its last events to a peer, or reports that they may be lost.
"""

from math import inf

from simulations.local.agent import ALIVE, FAILED
lazy from simulations.cluster.results.record import Fired, Life, Record

__all__ = ["was_handed_over"]

SHOWN_WITHIN = 1.0
"""Seconds after which the record shows that a node has taken an event."""


def was_handed_over(record: Record, event: Fired) -> bool:
    """Whether the sender has left without a report, and a node that runs on must have its event."""
    life = _life_that_fired(record, event)
    if life is None or life.exited is None or life.has_reported_loss:
        return False
    peers = (record.lives[name] for name in record.pool_of(event.source) if name != event.source)
    if any(_may_have_taken(one, event.at, life.exited) for lives in peers for one in lives):
        return False
    return not _was_alone(record, event.source, life)


def _life_that_fired(record: Record, event: Fired) -> Life | None:
    fired = event.at, event.step or 0
    lives = reversed(record.lives.get(event.source, ()))
    return next((life for life in lives if (life.began, life.began_by or 0) <= fired), None)


def _may_have_taken(peer: Life, fired: float, exited: float) -> bool:
    """Whether a peer stopped at such a time that it may have confirmed the event unobserved."""
    if peer.ended is None:
        return False
    gone = (peer.exited or inf) if peer.how == "leave" else peer.ended
    return fired <= gone and peer.ended <= exited + SHOWN_WITHIN


def _was_alone(record: Record, name: str, life: Life) -> bool:
    """Whether a process listed no peer as alive or failed at its leave. It then reports nothing."""
    founders = (node for node in record.pool_of(name) if not record.lives[node][0].began)
    view = {} if life.began else dict.fromkeys(founders, ALIVE)
    for at, by, about, status in record.changes:
        if by == name and life.began <= at <= (life.ended or 0.0):
            view[about] = status
    return not any(status in {ALIVE, FAILED} for about, status in view.items() if about != name)
