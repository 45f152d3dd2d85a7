"""The messages that wait for one receiver, and the attempts to deliver them in order."""

from __future__ import annotations

import asyncio
import logging
import time
from abc import ABC, abstractmethod
from contextlib import suppress
from math import inf
from typing import TYPE_CHECKING, NamedTuple

from agent.logs.lines import Value
from agent.monitoring.notifications.bodies import alert, message, state_of
from agent.monitoring.notifications.posting import PostError, RejectedError, post
from agent.monitoring.notifications.turns import MAX_BATCH, key_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from agent.config.schema import AgentConfig
    from agent.model.receivers import Receiver
    from agent.monitoring.incidents.incident import Incident
    from agent.monitoring.notifications.turns import Turns
    from agent.net.dial import Dialer
    from gossip.events import QueryReceived

__all__ = ["AlertOutbox", "Outbox", "Sender", "Waiting", "WebhookOutbox"]

log = logging.getLogger(__name__)

MAX_WAITING = 256
"""Messages per receiver. Beyond it, the oldest is dropped with an error in the log."""
MAX_WAIT = 24 * 3600.0
"""Seconds after which an undelivered message is dropped in the same way."""
FIRST_RETRY, LAST_RETRY = 10.0, 300.0
"""Seconds after a failed attempt. The pause doubles from the first value to the last."""
START_SLACK = 30.0
"""Seconds by which another agent may deliver an incident before it starts here."""
REFRESH_INTERVAL = 60.0
"""Seconds between two posts of an open alert."""
ALERT_LIFE = 5 * REFRESH_INTERVAL
"""Seconds after which Alertmanager ends an alert that no agent has posted again."""
_OVER = "over"
"""A state that is never sent. Its time is when the last end that this agent saw was delivered."""


class Sender(NamedTuple):
    """What the outboxes of an agent share. `current` returns the open incidents."""

    config: AgentConfig
    dialer: Dialer
    current: Callable[[], list[Incident]]
    on_change: Callable[[], None]


class Waiting(NamedTuple):
    """A message. `since` is the monotonic time at which it was queued."""

    incident: Incident
    since: float

    @property
    def key(self) -> bytes:
        """The same at all agents."""
        return key_of(self.incident.id, state_of(self.incident))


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
        self._wake = asyncio.Event()

    def add(self, incident: Incident) -> None:
        """Queue the state of an incident, or bring its waiting message up to date."""
        new = Waiting(incident, time.monotonic())
        same = [at for at, one in enumerate(self.queue) if one.incident.id == incident.id]
        if same and (last := self.queue[same[-1]]).key == new.key:
            self.queue[same[-1]] = last._replace(incident=incident)
        else:
            self.queue.append(new)
        if len(self.queue) > MAX_WAITING:
            self.drop(self.queue[0], f"more than {MAX_WAITING} are waiting")
        self._sender.on_change()
        self._wake.set()

    def drop(self, one: Waiting, reason: str) -> None:
        """Give up a message, and log it."""
        self._remove(one)
        log.error(
            "notification dropped receiver=%s state=%s incident=%s reason=%s",
            *map(Value, (self.receiver.host, state_of(one.incident), one.incident.text, reason)),
        )

    async def run(self) -> None:
        """Deliver until cancelled."""
        pause = FIRST_RETRY
        while True:
            for one in [one for one in self.queue if time.monotonic() - one.since > MAX_WAIT]:
                self.drop(one, f"not delivered within {MAX_WAIT / 3600:g} hours")
            if not self.queue:
                pause = FIRST_RETRY
                self._wake.clear()
                await self._wait()
            try:
                await self._attempt()
            except PostError as error:
                self.problem = str(error)
                log.warning(
                    "cannot notify receiver=%s error=%s retry_seconds=%g",
                    *(Value(self.receiver.host), Value(error), pause),
                )
                await asyncio.sleep(pause)
                pause = min(2 * pause, LAST_RETRY)

    async def _wait(self) -> None:
        """Return when there may be something to send."""
        await self._wake.wait()

    @abstractmethod
    async def _attempt(self) -> None:
        """Send what is due, and remove it from the queue. Raise `PostError` to be tried again."""

    async def _post(self, body: object, sent: list[Waiting]) -> bool:
        """Send a body and remove its messages. Return False if the receiver rejects it."""
        try:
            await post(self._sender.dialer, self.receiver, body)
        except RejectedError as error:
            self.problem = str(error)
            for one in sent:
                self.drop(one, self.problem)
            return False
        self.problem = ""
        for one in sent:
            self._remove(one)
            log.info(
                "notified receiver=%s state=%s incident=%s",
                *map(Value, (self.receiver.host, state_of(one.incident), one.incident.text)),
            )
        return True

    def _remove(self, one: Waiting) -> None:
        """Remove a message, also if `add` has brought it up to date meanwhile."""
        for at, other in enumerate(self.queue):
            if other.since == one.since and other.key == one.key:
                del self.queue[at]
                self._sender.on_change()
                return


class WebhookOutbox(Outbox):
    """Posts each message that no other agent has delivered."""

    def __init__(self, sender: Sender, receiver: Receiver, turns: Turns) -> None:
        super().__init__(sender, receiver)
        self.turns = turns

    def hear(self, query: QueryReceived) -> bytes | None:
        """Handle another agent's query, and return the answer if it needs one."""
        answer = self.turns.hear(query)
        self._remove_delivered()
        return answer

    async def _attempt(self) -> None:
        since = time.monotonic()
        while self._remove_delivered():
            await self.turns.pause(since)
            if not self._remove_delivered():
                return
            keys = [one.key for one in self.queue[:MAX_BATCH]]
            async with self.turns.take(keys, since) as is_ours:
                if is_ours:
                    await self._post_batch(keys)
                    return

    async def _post_batch(self, keys: list[bytes]) -> None:
        for key in keys:
            if not self._remove_delivered() or (one := self.queue[0]).key != key:
                continue
            if await self._post(message(one.incident, self._sender.config), [one]):
                self.turns.note(key, time.monotonic())
                self._note_end(one)

    def _remove_delivered(self) -> bool:
        """Remove the messages that some agent has delivered. Return whether any are left."""
        undelivered: set[str] = set()
        for one in list(self.queue):
            if one.incident.id in undelivered or not self._is_delivered(one):
                undelivered.add(one.incident.id)
            else:
                self._remove(one)
                self._note_end(one)
                self.problem = self.problem if self.queue else ""
        return bool(self.queue)

    def _is_delivered(self, one: Waiting) -> bool:
        """An ID can recur, so a delivery counts only if it cannot be about an earlier incident."""
        incident, delivered = one.incident, self.turns.delivered
        opened_at, resolved_at, earlier_end = (
            delivered.get(key_of(incident.id, state), -inf) for state in ("open", "resolved", _OVER)
        )
        started_at = incident.start - time.time() + time.monotonic()
        if incident.end is not None:
            return resolved_at > max(started_at - START_SLACK, opened_at)
        if resolved_at < started_at:
            earlier_end = max(earlier_end, resolved_at)
        return opened_at > max(started_at - START_SLACK, earlier_end)

    def _note_end(self, one: Waiting) -> None:
        if one.incident.end is not None:
            self.turns.note(key_of(one.incident.id, _OVER), self.turns.delivered[one.key])


class AlertOutbox(Outbox):
    """Posts to Alertmanager without asking other agents, because it merges equal alerts."""

    async def _wait(self) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(REFRESH_INTERVAL if self._sender.current() else None):
                await self._wake.wait()

    async def _attempt(self) -> None:
        sent = list(self.queue)
        ended = [one.incident for one in sent if one.incident.end is not None]
        newest = {one.id: one for one in (*ended, *self._sender.current())}
        expires_at = time.time() + ALERT_LIFE
        if body := [alert(one, self._sender.config, expires_at) for one in newest.values()]:
            await self._post(body, sent)
        for one in sent:
            self._remove(one)
