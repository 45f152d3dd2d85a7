"""The messages that wait for one receiver, and the attempts to deliver them in order.

A message must be true when it is sent, which can be long after it was queued. So it follows its
incident while it waits, the end of an incident replaces its waiting `open`, and an `open` is
checked with a ping before it goes out.

If an ID has ended before, a `flapping`, `missing` or `unhealthy` incident from before a restart is
opened only once this agent sees the fault again.
"""

import asyncio
import logging
import time
from abc import ABC, abstractmethod
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from typing import NamedTuple
lazy from collections.abc import Awaitable, Callable

from agent.logs.lines import Value
from agent.monitoring.notifications.bodies import state_of
from agent.monitoring.notifications.errors import PostError
lazy from agent.config.schema import AgentConfig
lazy from agent.model.receivers import Receiver
lazy from agent.monitoring.incidents.incident import Incident
lazy from agent.monitoring.incidents.tracker import Tracker
lazy from agent.monitoring.notifications.posting import Connected

__all__ = ["Outbox", "Sender", "Waiting"]

log = logging.getLogger(__name__)

MAX_WAITING = 256
"""Messages per receiver. Beyond it, the oldest is dropped with an error in the log."""
MAX_WAIT = 24 * 3600.0
"""Seconds after which an undelivered message is dropped in the same way."""
FIRST_RETRY, LAST_RETRY = 10.0, 300.0
"""Seconds after a failed attempt. The backoff doubles from the first value to the last."""
MAX_REJECTIONS = 4
"""Attempts after which a rejected message is dropped. Mattermost answers 400 for its own faults too."""
RECHECK = 10.0
"""Seconds after which a message that was put off is looked at again."""
MAX_VERIFIED = 16
"""Messages whose members are pinged before one post."""
MAX_DOUBT = 90.0
"""Seconds for which an `open` is put off at most, while its members answer but do not rejoin."""
SLOW_CONNECTION = 0.9
"""Seconds after which a new connection must have needed a second try."""


class Sender(NamedTuple):
    """What the outboxes of an agent share. `counts` has the metrics, by outcome."""

    config: "AgentConfig"
    counts: dict[str, int]
    tracker: "Tracker"
    on_change: Callable[[], None]


@dataclass(slots=True, eq=False)
class Waiting:
    """A message. Its times are monotonic, so that setting the clock changes no decision.

    Attributes:
        since: when it was queued, or last held back.
        started_at: when its incident began.
        due_at: it is not sent before this time.
        doubted_at: since when its members have answered pings.
        is_held: at the last look, the receiver was not to hear of it.
        rejections: how often the receiver has objected to it.
        ends_round: for an end, the round of its ID that was open when it was queued.
    """

    incident: Incident
    since: float
    started_at: float
    due_at: float = -inf
    doubted_at: float = inf
    is_held: bool = False
    rejections: int = 0
    ends_round: int | None = None

    @property
    def is_open(self) -> bool:
        """Whether it reports the beginning of its incident."""
        return self.incident.end is None


class _OutdatedError(Exception):
    """The body stopped being true while the connection was made."""


class Outbox(ABC):
    """Delivers incidents to one receiver while `run` runs.

    Attributes:
        problem: why the last attempt failed. It is empty once there is a newer delivery.
    """

    def __init__(self, sender: Sender, receiver: Receiver) -> None:
        self.receiver = receiver
        self.queue: list[Waiting] = []
        self.problem = ""
        self._sender = sender
        self._tracker = sender.tracker
        self._wake = asyncio.Event()

    def add(self, incident: Incident) -> None:
        """Queue the state of an incident, or bring its waiting message up to date."""
        now = time.monotonic()
        opening = next((m for m in self.queue if m.is_open and m.incident.id == incident.id), None)
        if opening and incident.end is None:
            opening.incident = incident
        else:
            message = self._message(incident, now)
            message.due_at = now + self._delay(incident)
            message.is_held = self._is_held(message)
            if opening:
                message.is_held |= opening.is_held
                self.queue.remove(opening)
            self.enqueue(message)
        if len(self.queue) > MAX_WAITING:
            self.drop(self.queue[0], f"more than {MAX_WAITING} are waiting")
        self._sender.on_change()
        self._wake.set()

    def catch_up(self, incidents: list[Incident]) -> None:
        """Queue the open incidents, given oldest first, after a start or a reload.

        The receiver has most of them already, so they must not displace a waiting message. If they
        do not all fit, only the newest are considered.
        """
        now = time.monotonic()
        waiting = {message.incident.id for message in self.queue if message.is_open}
        others = [incident for incident in incidents if incident.id not in waiting]
        excess = len(self.queue) + len(others) - MAX_WAITING
        if excess > 0:
            others = [i for i in others[excess:] if not self._is_delivered(self._message(i, now))]
        chosen = waiting.union(incident.id for incident in others)
        for incident in incidents:
            if incident.id in chosen:
                self.add(incident)

    def enqueue(self, message: Waiting) -> None:
        """Append a new message, or one that has waited through a restart."""
        self.queue.append(message)

    def drop(self, message: Waiting, reason: str) -> None:
        """Give up a message, and log it."""
        self._remove(message)
        self._sender.counts["dropped"] += 1
        incident = message.incident
        log.error(
            "notification dropped receiver=%s state=%s incident=%s reason=%s",
            *map(Value, (self.receiver.host, state_of(incident), incident.text, reason)),
        )

    async def run(self) -> None:
        """Deliver until cancelled."""
        backoff = FIRST_RETRY
        while True:
            for message in [m for m in self.queue if time.monotonic() - m.since > MAX_WAIT]:
                self.drop(message, f"not delivered within {MAX_WAIT / 3600:g} hours")
            if not self._due():
                backoff = FIRST_RETRY
                await self._wait()
            try:
                await self._attempt()
            except PostError as error:
                self._note_failure(error, max(backoff, error.retry_after))
                await asyncio.sleep(error.retry_after)
                await self._back_off(backoff - error.retry_after)
                backoff = min(2 * backoff, LAST_RETRY)

    @abstractmethod
    async def _attempt(self) -> None:
        """Send what is due, and remove it from the queue. Raise `PostError` to be tried again."""

    def _message(self, incident: Incident, now: float) -> Waiting:
        return Waiting(incident, now, now - (self._tracker.now() - incident.start))

    def _is_delivered(self, _message: Waiting, /) -> bool:
        """Tell whether the receiver is known to have a message."""
        return False

    def _delay(self, _incident: Incident) -> float:
        """Return the seconds for which a new message waits."""
        return 0.0

    def _is_held(self, message: Waiting) -> bool:
        return self._tracker.is_held(message.incident)

    def _idle_until(self) -> float:
        """Return when the next attempt is due, unless a message is added."""
        now = time.monotonic()
        return min((m.due_at for m in self.queue if m.due_at > now), default=inf)

    async def _wait(self) -> None:
        self._wake.clear()
        seconds = self._idle_until() - time.monotonic()
        with suppress(TimeoutError):
            async with asyncio.timeout(min(seconds + 0.01, RECHECK if self.queue else MAX_WAIT)):
                await self._wake.wait()

    async def _back_off(self, seconds: float) -> None:
        """Sleep for `seconds` before a retry, or until this agent's own isolation ends.

        The sign of that is a newly queued end of an incident in which this agent could not reach
        other members. The same network fault may have made the post fail, so a retry is worthwhile
        at once.
        """
        began_at = time.monotonic()
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while not any(
                    m.since > began_at and m.incident.unreachable and not m.is_open
                    for m in self.queue
                ):
                    self._wake.clear()
                    await self._wake.wait()

    def _due(self) -> list[Waiting]:
        """Return the messages to send now. None overtakes an earlier one with its ID."""
        now = time.monotonic()
        due: list[Waiting] = []
        put_off: set[str] = set()
        for message in self.queue:
            if message.is_open and message.due_at <= now:
                message.is_held = self._is_held(message)
                if message.is_held:
                    message.since = now
                    message.due_at = now + RECHECK
            if message.due_at > now or message.incident.id in put_off:
                put_off.add(message.incident.id)
            else:
                due.append(message)
        return due

    async def _verify(self, messages: list[Waiting]) -> None:
        """Postpone by `RECHECK` each `open` whose incident seems to be over already.

        `Tracker.seems_over` decides that, usually by pinging the members. The pool can be slow to
        notice a repair, and the incident's end will then replace the waiting `open`, which spares
        the receiver an outdated alarm. A message is no longer postponed once it has seemed over for
        `MAX_DOUBT`. Only the first `MAX_VERIFIED` of `messages` are checked.
        """

        async def verify(message: Waiting) -> None:
            if not await self._tracker.seems_over(message.incident):
                message.doubted_at = inf
                return
            now = time.monotonic()
            message.doubted_at = min(message.doubted_at, now)
            if now < message.doubted_at + MAX_DOUBT:
                message.due_at = now + RECHECK

        await asyncio.gather(*(verify(m) for m in messages[:MAX_VERIFIED] if m.is_open))

    async def _post(
        self, send: Callable[[Connected], Awaitable[object]], sent: list[Waiting]
    ) -> bool:
        """Call `send`, and remove its messages. Return whether the receiver took it."""
        began_at = time.monotonic()
        extents = [message.incident.extent for message in sent]

        async def connected() -> None:
            # It may be the very repair of the network that has let this connection through.
            is_slow = time.monotonic() - began_at > SLOW_CONNECTION
            await self._verify([m for m in sent if is_slow or m.incident.unreachable])
            if not set(sent) <= set(self._due()):
                raise _OutdatedError

        try:
            await send(connected)
        except _OutdatedError:
            return False
        except PostError as error:
            if error.is_partial:
                self.problem = str(error)
                self.drop(sent[0], self.problem)
                return True
            if not (error.is_rejection and sent):
                raise
            self._retry_rejected(sent, error)
            return False
        self.problem = ""
        for message, extent in zip(sent, extents, strict=True):
            if message.incident.extent <= extent:  # else it has grown during the post
                self._remove(message)
            self._sender.counts["delivered"] += 1
            incident = message.incident
            log.info(
                "notified receiver=%s state=%s incident=%s",
                *map(Value, (self.receiver.host, state_of(incident), incident.text)),
            )
        return True

    def _retry_rejected(self, sent: list[Waiting], error: PostError) -> None:
        """Put off only these messages, so that one bad message does not hold up the others."""
        backoff = max(FIRST_RETRY * 2 ** sent[0].rejections, error.retry_after)
        self._note_failure(error, backoff)
        for message in sent:
            message.rejections += 1
            message.due_at = time.monotonic() + backoff
            if message.rejections >= MAX_REJECTIONS:
                self.drop(message, f"{error}, {MAX_REJECTIONS} times")

    def _note_failure(self, error: PostError, backoff: float) -> None:
        self.problem = str(error)
        self._sender.counts["failed"] += 1
        log.warning(
            "cannot notify receiver=%s error=%s retry_seconds=%g",
            *(Value(self.receiver.host), Value(error), backoff),
        )

    def _remove(self, message: Waiting) -> None:
        if message in self.queue:
            self.queue.remove(message)
            self._sender.on_change()
