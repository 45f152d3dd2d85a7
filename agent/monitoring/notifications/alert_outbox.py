"""Posts to Alertmanager without asking other agents, because it merges equal alerts."""

from __future__ import annotations

import time

from agent.monitoring.notifications.bodies import alert
from agent.monitoring.notifications.outbox import Outbox

__all__ = ["AlertOutbox"]

REFRESH_INTERVAL = 60.0
"""Seconds between two posts of an open alert."""
ALERT_LIFE = 5 * REFRESH_INTERVAL
"""Seconds after which Alertmanager ends an alert that no agent has posted again."""


class AlertOutbox(Outbox):
    """Each post has the news, and all incidents that are still open."""

    def _idle_until(self) -> float:
        if self._tracker.current():
            return min(super()._idle_until(), time.monotonic() + REFRESH_INTERVAL)
        return super()._idle_until()

    async def _attempt(self) -> None:
        await self._verify(self._due())
        sent = self._due()
        put_off = {message.incident.id for message in self.queue if message not in sent}
        ended = [message.incident for message in sent if not message.is_open]
        lasting = [incident for incident in self._tracker.current() if incident.id not in put_off]
        newest = {incident.id: incident for incident in (*ended, *lasting)}
        expires_at = self._tracker.now() + ALERT_LIFE
        if body := [
            alert(incident, self._sender.config, expires_at) for incident in newest.values()
        ]:
            await self._post(body, sent)
        else:
            for message in sent:
                self._remove(message)
